import { expect, it } from 'vitest';
import { resolve } from '../../../src/coordinator/config/resolve.ts';

const federation = (more: object = {}) =>
  resolve({
    ...{ name: 'sites', model: { base: './base', lora: {} }, islands: 3, stop: { steps: 600 } },
    ...{ data: { table: ['a.csv'], target: ['label'], private: true }, ...more },
  });

it('gives a federation of classifiers plain gradients, and Adam on the host', () => {
  const { job, notices } = federation();
  expect(job.inner).toMatchObject({ optimizer: 'sgd', sgdMomentum: 0, weightDecay: 0 });
  expect(job.outer).toMatchObject({ optimizer: 'adam', rate: 0.001, innerSteps: 4, weightByExamples: true });
  expect(notices).toEqual([]);
});

it("keeps the file's own outer learning rate and rounds", () => {
  const { outer } = federation({ outer: { rate: 0.005, innerSteps: 7, secureAggregation: {} } }).job;
  expect(outer).toMatchObject({ optimizer: 'adam', rate: 0.005, innerSteps: 7, upCodec: 'f32' });
});

it.each([{ inner: { rate: 0.001 } }, { inner: { optimizer: 'adamw' } }, { outer: { strategy: 'fedavg' } }])(
  'says that %j turns FedAdam off',
  (own) => {
    const { job, notices } = federation(own);
    expect([job.inner.optimizer, job.outer.optimizer]).toEqual(['adamw', 'nesterov']);
    expect(notices).toContainEqual(expect.stringContaining('turns off the default FedAdam'));
  },
);

const pooled = (islands, steps = 600) =>
  resolve(
    {
      name: 'pooled',
      model: { base: './base', lora: {} },
      islands,
      stop: { steps },
      data: { table: ['a.csv'], target: ['label'] },
    },
    { data: { training: 400, validation: 40, targets: { perStep: 16, perEpoch: 400 } } },
  ).job;

it.each([1, 3])('scales the learning rate with the islands that train, if %i are planned', (islands) => {
  expect(pooled(islands)).toMatchObject({ inner: { rate: 0.001 }, outer: { maxInnerRateFactor: 4 } });
});

it('merges a lone island every ten steps, but at least six times', () => {
  expect([75, 24].map((steps) => pooled(1, steps).outer.innerSteps)).toEqual([10, 4]);
});
