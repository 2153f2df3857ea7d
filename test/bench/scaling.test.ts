import { expect, it } from 'vitest';
import { costOfLoss, type Tuning, tune } from '../../bench/scaling/search.ts';

it.each([
  [64, 32],
  [16, 16],
])('tunes one island with batches of up to %i', async (max, batchSize) => {
  const lossOf = async (at: Tuning) => Math.log(at.learningRate / 0.005) ** 2 + Math.log(at.batchSize / 32) ** 2;
  const tuned = await tune({ learningRate: 0.02, batchSize: 8 }, lossOf, (size) => size <= max);
  expect(tuned).toEqual({ learningRate: 0.005, batchSize });
});

it.each([
  [3.9846, 16],
  [3.97, 32],
])('changes the batch size only for a gain above noise: a loss of %f against 3.985', async (loss, batchSize) => {
  const lossOf = async (at: Tuning) => (at.learningRate === 0.02 && { 16: 3.985, 32: loss }[at.batchSize]) || 4;
  const tuned = await tune({ learningRate: 0.02, batchSize: 16 }, lossOf, () => true);
  expect(tuned).toEqual({ learningRate: 0.02, batchSize });
});

it.each([
  [0.9, 0.9],
  [0.3, 0.3],
  [2, 1],
  [0.01, 0],
])('gives the loss of a run of length %f the cost %f', async (length, cost) => {
  const lossOf = (share: number): number => 3 - 0.1 * Math.log(share);
  expect(await costOfLoss(lossOf(length), async (share) => ({ loss: lossOf(share), cost: share }))).toBeCloseTo(cost);
});
