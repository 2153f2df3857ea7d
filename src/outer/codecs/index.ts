import { type CodecName, codecParts } from '../../protocol/codec-names.ts';
import type { Fragment } from '../fragments.ts';
import { splitStatistics } from '../statistics.ts';
import type { Codec } from './codec.ts';
import { lowRankCodec } from './low-rank.ts';
import { numberCodec } from './numbers.ts';
import { topCodec } from './top.ts';
import { withStatisticsCodec } from './with-statistics.ts';

export { type Codec, decodeAll, malformed, type Sent, type Update } from './codec.ts';
export { addChunk, addDifference, differenceTo, squaresOf } from './sums.ts';

/** Creates the named codec for a fragment. */
export function codecFor(name: CodecName, fragment: Fragment): Codec {
  if (fragment.tensors.at(-1)?.statistic !== undefined) {
    const [parameters, statistics] = splitStatistics(fragment);
    return withStatisticsCodec(codecFor(name, parameters), statistics.elements);
  }
  const parts = codecParts(name);
  switch (parts.kind) {
    case 'numbers':
      return numberCodec(parts.numbers, fragment.elements);
    case 'top':
      return topCodec(parts.oneIn, parts.numbers, fragment.elements);
    case 'low-rank':
      return lowRankCodec(parts.rank, parts.numbers, fragment);
  }
}
