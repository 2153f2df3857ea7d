/**
 * The codec registry: {@link codecFor} maps a name such as `int4` or `top-1/64+int4` to its implementation.
 *
 * To add a codec:
 * 1. Name it in src/exchange/protocol/codec-names.ts: in `CODEC_PATTERN`, and in `NUMBER_CODECS` if it is dense (one code per
 *    value). Any other kind also needs cases in `CodecName`, `CodecParts` and `codecParts`.
 * 2. Dense: add it to `coderOf`, `BITS` and `SCALED` in numbers.ts. Inner loops go in kernels/codecs.ts and `Loops`
 *    (`npm run kernels`). Other kinds: implement `Codec` (codec.ts) as top.ts does, and add a case below.
 * 3. Dense: sharded ranks encode too, so add it to `CODERS` in python/src/heliotrope/codecs/coders.py.
 * 4. Specify its bytes, with a test vector, in docs/reference/protocol.md. Add it to the tables of
 *    test/exchange/outer/codecs.test.ts and, if dense, to the reference codecs there and in python/tests/codecs.
 * 5. Run `npm run schema` and `npm run vectors`; Python is tested against those vectors. Dense codecs are included
 *    automatically, and others are listed in test/exchange/protocol/vectors.ts.
 *
 * Every island of a run must know its codecs: older versions reject unknown names.
 */
import { type CodecName, codecParts } from '../../protocol/codec-names.ts';
import type { Fragment } from '../fragments/fragments.ts';
import { splitStatistics } from '../fragments/statistics.ts';
import type { Codec } from './codec.ts';
import { lowRankCodec } from './low-rank.ts';
import { numberCodec } from './numbers.ts';
import { topCodec } from './top.ts';
import { withStatisticsCodec } from './with-statistics.ts';

export { type Codec, malformed, type Update } from './codec.ts';
export { addChunk, addDifference, differenceTo, squaresOf } from './sums.ts';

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
