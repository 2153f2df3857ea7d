import { codecFor } from '../outer/codecs/index.ts';
import type { Fragment } from '../outer/fragments.ts';
import { mergedCodec } from '../outer/settings.ts';
import { bytesPerRound } from '../outer/shared-momentum.ts';
import { bitRate } from '../protocol/link-quality.ts';
import { ON_WIRE } from '../protocol/link-share.ts';
import type { Job } from '../protocol/run-file/run-file.ts';
import { count, duration } from '../util/format.ts';

/** What a host's cap means for a run, before anybody waits for it. @param bitsPerS null: it has none */
export function linkNotices(
  { outer, islands }: Job,
  fragments: readonly Fragment[],
  bitsPerS: number | null,
): readonly string[] {
  if (bitsPerS === null) return [];
  const codec = mergedCodec(outer);
  const bytes = bytesPerRound(outer, fragments, (fragment) => codecFor(codec, fragment).mostBytes);
  const seconds = (8 * ON_WIRE * bytes * islands) / bitsPerS;
  return [
    `It sends ${bitRate(bitsPerS)} at most: a merged model takes ${duration(seconds)} to reach ${count(islands, 'island')}.`,
  ];
}
