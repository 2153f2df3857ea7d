import { expect, it } from 'vitest';
import { Aggregation, type AggregationSettings } from '../../../src/coordinator/aggregation/aggregation.ts';
import { STATE_PARTS } from '../../../src/coordinator/aggregation/state-pieces.ts';
import type { RunState } from '../../../src/coordinator/core/state.ts';
import { WholeFragments } from '../../../src/coordinator/server/whole-fragments.ts';
import { hashOf } from '../../../src/coordinator/store/blobs.ts';
import { encodeNumbers } from '../../../src/exchange/outer/codecs/numbers.ts';
import type { Fragment } from '../../../src/exchange/outer/fragments/fragments.ts';
import { STRATEGIES } from '../../../src/exchange/outer/strategies.ts';
import { PIECE_ELEMENTS } from '../../../src/util/floats.ts';
import { countLargeArrays, testDisk } from '../../util/on-disk.ts';

/** More than one piece, and not a whole number of codec blocks. */
const elements = PIECE_ELEMENTS + 777;
const fragment: Fragment = { index: 0, elements, tensors: [{ name: 'w', elements, role: 'other' }] };
const AUTO = STRATEGIES.auto({ islands: 2, steps: 100, inner: 'adamw' });
const WEIGHTS = ['a', 'b'].map((island, i) => ({ island, weight: 1 + i }));
const UPDATES = [1, 2, 3].map((seed) =>
  encodeNumbers(
    'int4',
    new Float32Array(elements).map((_, i) => Math.sin(seed * i)),
  ),
);

function merge(aggregation: Aggregation, round: number): string {
  for (const [i, { island }] of WEIGHTS.entries())
    aggregation.contribute(0, island, { form: 'update', codec: 'int4', payload: UPDATES[(round + i) % 3]! });
  return hashOf(aggregation.merge(0, WEIGHTS).encoded.payload);
}

it.each<Partial<AggregationSettings>>([
  { tailAverage: 4 },
  { downCodec: 'f32', optimizer: 'yogi' },
  { downCodec: 'int2', errorFeedback: false, optimizer: 'delayed-nesterov', momentumPeriod: 2 },
  { downCodec: 'top-1/64+int4', averaging: 'heloco' },
])('state on disk gives the bits of state in memory, and leaks no file: %j', (change) => {
  const { create, files } = testDisk();
  const outcome = (aggregation: Aggregation): readonly string[] => {
    const broadcasts = [0, 1, 2].map((round) => merge(aggregation, round));
    aggregation.settle();
    return [...broadcasts, ...STATE_PARTS.map((part) => hashOf(new Uint8Array(aggregation.array(part, 0).buffer)))];
  };
  const onDisk = new Aggregation([fragment], { ...AUTO, ...change }, {}, undefined, create);
  const { count } = files;
  expect(count).toBeGreaterThan(1);
  expect(outcome(onDisk)).toEqual(outcome(new Aggregation([fragment], { ...AUTO, ...change }, {})));
  expect(files.count).toBe(count);
});

it('allocates only the parameters, and one average per merge', async () => {
  const { create } = testDisk();
  const count = await countLargeArrays(elements, () => {
    const aggregation = new Aggregation([fragment], { ...AUTO, tailAverage: 4 }, {}, undefined, create);
    for (const round of [0, 1]) merge(aggregation, round);
  });
  expect(count).toBe(1 + 2);
});

it('keeps an old version on disk until its download ends', async () => {
  const { store, files } = testDisk();
  const wholes = new WholeFragments({ snapshot: async () => store(Float32Array.of(1.5)) });
  const whole = await wholes.get(0, { fragments: [{ version: 3, runStep: 9 }] } as unknown as RunState);
  expect(wholes.find(whole.hash)).toBe(whole);
  const download = Promise.withResolvers<void>();
  const sending = wholes.during(whole, download.promise);
  wholes.drop(0);
  expect(wholes.find(whole.hash)).toBeUndefined();
  expect([...whole.payload.subarray(0, 4)]).toEqual([0, 0, 0xc0, 0x3f]);
  download.resolve();
  await sending;
  expect(files.count).toBe(0);
});
