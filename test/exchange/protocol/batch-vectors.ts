import {
  type Batch,
  batchesOf,
  documentBatchesOf,
  documentEvaluationBatches,
  evaluationBatches,
  windowStarts,
} from '../../../src/data/batches.ts';
import { exampleBatchesOf, rowsOfSet } from '../../../src/data/examples.ts';
import { blockShuffle, permutation } from '../../../src/data/permutation.ts';
import { idOf, isMasked, MASKED, streamOf } from '../../../src/data/token-stream.ts';
import type { Job } from '../../../src/exchange/protocol/run-file/run-file.ts';
import { seedOf } from '../../../src/island/trainer/local-trainer.ts';
import { seededRandom } from '../../../src/util/random.ts';

/** Test vectors for the order of an island's batches, for implementations in other languages. */

const range = (length: number): readonly number[] => Array.from({ length }, (_, i) => i);

/** Token i of a small text. Every fifth is not trained on. */
const TOKENS = Uint32Array.from(range(61), (i) => ((7 * i) % 50) + (i % 5 === 0 ? MASKED : 0));
const STARTS = Float64Array.of(0, 9, 11, 30, 44);
/** For a long text, only the positions are computed. A chapter has 16 · 2²⁰ tokens. */
const LONG = 40_000_000;

const shown = ({ input, targets, weights }: Batch) => ({
  inputs: Array.from(input as BigInt64Array, Number),
  targets: Array.from(targets as BigInt64Array, Number),
  weights: [...weights],
});

export async function batchVectors() {
  const [rows, context, seed] = [3, 8, 5];
  const text = streamOf(TOKENS);
  const start = windowStarts(LONG, 128, seed);
  const chapter = blockShuffle(1_000, 10, seed, 2);
  const places = [0, 1, 2, 131_071, 131_072, 200_000, 312_498, 312_499, 1_000_000];
  const random = seededRandom(seed, 3, 2 ** 31);
  const examples = { count: 7, shape: [1], outputs: 1 } as const;
  const numbers = Float32Array.from(range(7));
  const set = rowsOfSet({ ...examples, features: numbers, targets: BigInt64Array.from(range(7), BigInt) });
  return {
    about:
      'Batches as this implementation draws them; another island may take another order. Token i of the text has the id 7 i mod 50 and, where 5 divides i, is not trained on.',
    seeds: await Promise.all(
      [1, 2 ** 32 - 1].map(async (of) => ({
        seed: of,
        island: 'attic',
        value: await seedOf({ seed: of, outer: {} } as Job, 'attic'),
      })),
    ),
    random: { seeds: [seed, 3, 2 ** 31], words: range(5).map(() => 2 ** 32 * random.uniform()) },
    permutations: [1, 2, 17, 256, 257].map((count) => ({
      count,
      seeds: [seed, 1],
      order: range(Math.min(20, count)).map(permutation(count, seed, 1)),
    })),
    chapters: {
      count: 1_000,
      stretch: 10,
      seeds: [seed, 2],
      places: [0, 1, 159, 160, 999].map((i) => [i, chapter(i)]),
    },
    windows: { length: LONG, context: 128, seed, places: places.map((i) => [i, start(i)]) },
    text: {
      tokens: Array.from(TOKENS, (token) => ({ id: idOf(token), counts: !isMasked(token) })),
      documents: [...STARTS],
      rows,
      context,
      seed,
      heldOutTokens: 32,
      packed: [0, 1, 2].map((step) => shown(batchesOf(text, rows, context, seed)(step))),
      apart: [0, 1, 2].map((step) => shown(documentBatchesOf(text, STARTS, rows, context, seed)(step))),
      heldOutPacked: Array.from(evaluationBatches(text, rows, context, 32), shown),
      heldOutApart: Array.from(documentEvaluationBatches(text, STARTS, rows, context, 32), shown),
    },
    examples: {
      count: 7,
      rows,
      seed,
      order: range(5).map((step) => [
        ...(exampleBatchesOf(set, Uint32Array.from(range(7)), rows, seed)(step).input as Float32Array),
      ]),
    },
  };
}
