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

/** A round's traffic with the larger of the codecs that an island may be asked for. */
export const maxRoundTrafficBytes = (outer: OuterSettings, fragments: readonly Fragment[]): number =>
  Math.max(roundTrafficBytes(outer, fragments), roundTrafficBytes(outer, fragments, outer.fastLinkCodec));

/** @returns undefined without a traffic cap */
export const maxRoundsOf = (outer: OuterSettings, fragments: readonly Fragment[]): number | undefined =>
  outer.maxTrafficGB && Math.floor((1e9 * outer.maxTrafficGB) / maxRoundTrafficBytes(outer, fragments));
