import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { Aggregation } from '../../../src/coordinator/aggregation/aggregation.ts';
import { cosineOf, meanCosine, Sample } from '../../../src/exchange/outer/agreement.ts';
import type { Fragment } from '../../../src/exchange/outer/fragments/fragments.ts';
import { freshFragment, outerStep, outerStepAlong } from '../../../src/exchange/outer/outer-optimizer.ts';
import { seededRandom } from '../../../src/util/random.ts';

const STEP = {
  optimizer: 'nesterov',
  rate: 0.8,
  momentum: 0.7,
  momentumPeriod: 1,
  secondMomentum: 0.99,
  adaptivity: 1e-3,
} as const;
const normOf = (values: Float32Array): number => Math.sqrt(values.reduce((sum, value) => sum + value * value, 0));

it('samples the same elements for any chunking', async () => {
  await fc.assert(
    fc.property(
      fc.integer({ min: 1, max: 300_000 }),
      fc.array(fc.integer({ min: 1, max: 90_000 })),
      (elements, cuts) => {
        const numbers = new Float32Array(elements).map((_, i) => i + 1);
        const [whole, parts] = [new Sample(elements), new Sample(elements)];
        whole.take(numbers, 0);
        let at = 0;
        for (const cut of [...cuts, elements]) {
          parts.take(numbers.subarray(at, at + cut), at);
          at = Math.min(elements, at + cut);
        }
        expect(parts.values).toEqual(whole.values);
        expect(whole.values.every((value) => value > 0)).toBe(true);
      },
    ),
    { numRuns: 50 },
  );
});

it('predicts the effective step size of momentum', () => {
  const delta = new Float32Array([1]);
  let state = freshFragment(new Float32Array(1), STEP);
  let moved = 0;
  for (let merge = 0; merge < 100; merge++) {
    const next = outerStep(state, delta, STEP);
    moved = state.parameters[0]! - next.parameters[0]!;
    state = next;
  }
  expect(moved).toBeCloseTo(outerStepAlong(STEP, 1)!, 4);
  expect(outerStepAlong(STEP, 0)).toBeCloseTo(0.8 * 1.7, 9);
  expect(outerStepAlong({ ...STEP, optimizer: 'adam' }, 0.5)).toBeNull();
});

it.each(['f32', 'int4'] as const)('a merge reports each island’s cosine with the average, in %s', (upCodec) => {
  const elements = 200_000;
  const random = seededRandom(1);
  const common = new Float32Array(elements).map(() => random.normal());
  const layout: Fragment = { index: 0, elements, tensors: [{ name: 'w', elements, role: 'other' }] };
  const more = {
    tailAverage: 0,
    averaging: 'mean',
    faultyShare: 0,
    normBound: 3,
    downCodec: 'f32',
    pull: 'present',
    topology: 'star',
  } as const;
  const aggregation = new Aggregation([layout], { ...STEP, ...more, upCodec }, {});
  const codec = aggregation.codec(0);
  const islands = ['a', 'b', 'c', 'd'];
  const deltas = islands.map(() => common.map((value) => 0.01 * (value + random.normal())));
  const send = (parameters: Float32Array): Uint8Array<ArrayBuffer> => {
    const [base, residual] = [new Float32Array(elements), new Float32Array(elements)];
    return codec.send({ parameters, base, residual, sign: 1, memory: new Float32Array(codec.memoryElements) }).payload;
  };
  for (const [m, island] of islands.entries())
    aggregation.contribute(0, island, { form: 'update', codec: upCodec, payload: send(deltas[m]!) });
  const { agreement, delta } = aggregation.merge(
    0,
    islands.map((island) => ({ island, weight: 1 })),
  );
  expect(agreement.length).toBeCloseTo(normOf(delta), 3);
  for (const [m, { island, cosine, length }] of agreement.islands.entries()) {
    const own = deltas[m]!;
    const dot = own.reduce((sum, value, i) => sum + value * delta[i]!, 0);
    expect(island).toBe(islands[m]);
    expect(cosine).toBeCloseTo(dot / (normOf(own) * normOf(delta)), 1);
    expect(length / normOf(own)).toBeCloseTo(1, 1);
  }
  // Half of each update's variance is shared, so the cosine is √(1 + 1/4) / √2.
  expect(meanCosine(agreement)).toBeCloseTo(Math.sqrt(1.25 / 2), 1);
  expect(agreement.correlation).toBeNull();
});

it('a zero vector has no cosine', () => {
  const [zero, one] = [new Sample(10), new Sample(10)];
  one.take(new Float32Array(10).fill(1), 0);
  expect([cosineOf(zero, one), cosineOf(one, one)]).toEqual([null, 1]);
});
