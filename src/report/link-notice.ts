import { codecFor } from '../outer/codecs/index.ts';
import type { Fragment } from '../outer/fragments.ts';
import { mergedCodec } from '../outer/settings.ts';
import { bytesPerRound } from '../outer/shared-momentum.ts';
import { bitRate } from '../protocol/link-quality.ts';
import { ON_WIRE } from '../protocol/link-share.ts';
import type { Job } from '../protocol/run-file/run-file.ts';
import { count, duration } from '../util/format.ts';

/** Reports how long a broadcast takes under the host's upload limit. @param bitsPerS null if there is no limit */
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
    `Uploads are limited to ${bitRate(bitsPerS)}: a merged model takes ${duration(seconds)} to reach ${count(islands, 'island')}.`,
  ];
}
