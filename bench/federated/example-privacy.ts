import { parseRunFile, resolveJob } from '../../src/config/run-file.ts';
import { type ExampleSet, rowsByNumber, rowsOfSet } from '../../src/data/examples.ts';
import type { IslandCheckpointStore } from '../../src/island/trainer/checkpoint.ts';
import { PrivateExamples } from '../../src/island/trainer/dp-sgd.ts';
import { nodeRuntime } from '../../src/ml/engine/node-runtime.ts';
import { type ModelConfig, parametersOf } from '../../src/ml/models/model.ts';
import { countParameters, initializeParameters } from '../../src/ml/tensor/parameters.ts';
import { Trainer, type TrainerOptions } from '../../src/ml/training/trainer.ts';
import type { Figure } from '../common/figures.ts';

/** The 2NN of McMahan et al. (arXiv 1602.05629), on an MNIST-sized data set. */
const MODEL: ModelConfig = {
  architecture: 'mlp',
  inputs: 784,
  hidden: [200, 200],
  outputs: 10,
  task: 'classification',
};
const [IMAGES, BATCH] = [60_000, 64];
const NULL_STORE: IslandCheckpointStore = {
  names: async () => [],
  write: async () => {},
  open: () => Promise.reject(new Error('this benchmark stores no checkpoints')),
  remove: async () => {},
};

/** DP-SGD overhead: step time with clipping, noise and Poisson sampling, relative to a plain step. */
export async function examplePrivacy(short: boolean): Promise<readonly Figure[]> {
  const steps = short ? 50 : 300;
  const set: ExampleSet = {
    count: 1_000,
    shape: [784],
    features: Float32Array.from({ length: 784 * 1_000 }, (_, i) => Math.sin(i)),
    targets: BigInt64Array.from({ length: 1_000 }, (_, i) => BigInt(i % 10)),
    outputs: 10,
  };
  const images = rowsByNumber(
    rowsOfSet(set),
    Uint32Array.from({ length: IMAGES }, (_, i) => i % 1_000),
  );
  const specs = parametersOf(MODEL);
  const job = resolveJob(
    parseRunFile(
      `{ model: { architecture: mlp }, data: { table: t.csv, target: t }, batch: ${BATCH}, stop: { steps: ${10 * steps} }, inner: { differentialPrivacy: { epsilon: 2 } } }`,
      'bench.yaml',
    ),
    'bench',
  );
  const examples = await PrivateExamples.open({
    job,
    examples: images,
    trained: countParameters(specs),
    place: NULL_STORE,
    random: (into) => void crypto.getRandomValues(into),
    say: () => {},
  });
  const options: TrainerOptions = {
    runtime: nodeRuntime(),
    model: MODEL,
    optimizer: { kind: 'adamw', rate: 1e-3, betas: [0.9, 0.95], epsilon: 1e-8, weightDecay: 0 },
    schedule: { warmUpSteps: 1, totalSteps: 10 * steps, finalShare: 1 },
    batchSize: BATCH,
    clipNorm: 1,
    threads: 1,
  };
  const initial = initializeParameters(specs, 1);
  const [plain, noisy] = [
    await Trainer.create(options, initial),
    await Trainer.create({ ...options, privacy: examples.gradients }, initial),
  ];
  const rows = Array.from({ length: BATCH }, (_, i) => i);
  const plainStep = async (): Promise<void> => void (await plain.step(images.read(rows, BATCH)));
  const noisyStep = async (): Promise<void> => void (await noisy.step(...(await examples.draw(noisy.steps))!));
  // Alternate, so that background load affects both equally.
  let [plainS, noisyS] = [0, 0];
  for (let round = 0; round < 6; round++) {
    const [own, others] = [await cpuSeconds(plainStep, steps / 5), await cpuSeconds(noisyStep, steps / 5)];
    // The first round is a warm-up.
    if (round > 0) [plainS, noisyS] = [plainS + own, noisyS + others];
  }
  await plain.release();
  await noisy.release();
  const ms = (seconds: number): string => `${((1_000 * seconds) / steps).toPrecision(2)} ms`;
  return [
    {
      id: 'federated.example-privacy',
      value: noisyS / plainS,
      unit: 'times',
      target: null,
      met: null,
      note: `DP-SGD step time relative to plain training: ${ms(noisyS)} vs. ${ms(plainS)}; 2NN 784-200-200-10, batch size ${BATCH}`,
    },
  ];
}

/** CPU time, which is independent of other load on the machine. */
async function cpuSeconds(step: () => Promise<void>, times: number): Promise<number> {
  const before = process.cpuUsage();
  for (let i = 0; i < times; i++) await step();
  const { user, system } = process.cpuUsage(before);
  return (user + system) / 1e6;
}
