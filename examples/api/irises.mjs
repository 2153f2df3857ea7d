// A tiny run that the other examples share: a classifier for the iris table that comes with Heliotrope.
import { fileURLToPath } from 'node:url';

/** @type {import('heliotrope').RunConfig} */
export const irises = {
  name: 'irises',
  model: { architecture: 'mlp', hidden: [16] },
  data: { table: fileURLToPath(import.meta.resolve('heliotrope/data/iris/iris.csv')), target: 'species' },
  islands: 2,
  batchSize: 16,
  inner: { optimizer: 'adamw', learningRate: 0.02, warmupSteps: 5 },
  outer: { innerSteps: 10 },
  stop: { steps: 40 },
};
