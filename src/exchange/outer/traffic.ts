/** An island's traffic for merges, and the rounds that `outer.maxTrafficGB` pays for. */
import { codecFor } from './codecs/index.ts';
import type { Fragment } from './fragments/fragments.ts';
import { mergedCodec, type OuterSettings } from './settings.ts';
import { bytesPerRound } from './shared-momentum.ts';

/** One island's upload plus download in a round. */
export const roundTrafficBytes = (
  outer: OuterSettings,
  fragments: readonly Fragment[],
  upCodec = outer.upCodec,
): number =>
  bytesPerRound(
    outer,
    fragments,
    (fragment) => codecFor(upCodec, fragment).mostBytes + codecFor(mergedCodec(outer), fragment).mostBytes,
  );

/** Schedule messages, progress reports and a receipt: about 2.6 kB in a run of two islands. */
const ROUND_MESSAGE_BYTES = 3_000;

/** The traffic for this many rounds, with the larger of the codecs that an island may be asked for. */
export function maxTrafficBytes(outer: OuterSettings, fragments: readonly Fragment[], rounds: number): number {
  const payloads = [outer.upCodec, outer.fastLinkCodec].map((codec) => roundTrafficBytes(outer, fragments, codec));
  // Islands download the final weight average in float32, to validate it.
  const average = outer.tailAverage > 0 ? bytesPerRound(outer, fragments, ({ elements }) => 4 * elements) : 0;
  return average + rounds * (Math.max(...payloads) + ROUND_MESSAGE_BYTES);
}

/** @returns undefined without a traffic cap */
export function maxRoundsOf(outer: OuterSettings, fragments: readonly Fragment[]): number | undefined {
  if (outer.maxTrafficGB === undefined) return undefined;
  const fixedBytes = maxTrafficBytes(outer, fragments, 0);
  return Math.floor((1e9 * outer.maxTrafficGB - fixedBytes) / (maxTrafficBytes(outer, fragments, 1) - fixedBytes));
}
