/** Trains on the CPU and on WebGPU, and prints what `webgpu-node.test.ts` compares. Needs a Vulkan driver at start. */

import { onnxRuntime } from '../../src/ml/engine/native-library.ts';
import { nodeRuntime } from '../../src/ml/engine/node-runtime.ts';
import type { Runtime } from '../../src/ml/engine/session.ts';
import { BENCHMARK_TRAINING, randomBatch } from '../../src/ml/engine-choice/benchmark.ts';
import { parametersOf } from '../../src/ml/models/model.ts';
import { initializeParameters } from '../../src/ml/tensor/parameters.ts';
import { Trainer } from '../../src/ml/training/trainer.ts';

const records = process.argv[2] === 'records';
const small = {
  ...BENCHMARK_TRAINING.model,
  vocabularySize: 64,
  contextLength: records ? 72 : 8,
  width: 16,
  layers: 1,
  heads: 2,
};

/** Floats in CPU memory that sessions have taken or returned. */
let copied = 0;
const { prototype } = onnxRuntime().InferenceSession as unknown as {
  prototype: { run(...args: object[]): Promise<object> };
};
const { run } = prototype;
prototype.run = async function (...args) {
  const results = await run.apply(this, args);
  for (const { location, type, size } of [...Object.values(args[0]!), ...Object.values(results)])
    if (location === 'cpu' && type === 'float32' && size > 1) copied += size;
  return results;
};

async function train(runtime: Runtime, hasAdapters: boolean) {
  const model = hasAdapters ? { ...small, lora: { rank: 2, alpha: 4, targets: ['c_attn'] } } : small;
  const initial = () => initializeParameters(parametersOf(model), 1);
  const trainer = await Trainer.create(
    { ...BENCHMARK_TRAINING, model, batchSize: 2, records, runtime, threads: 1 },
    initial(),
  );
  const batch = randomBatch(model, 2);
  const step = async (): Promise<number> => (await trainer.step(batch)).loss;
  const losses = [await step(), await step()];
  await trainer.save();
  copied = 0;
  losses.push(await step());
  const copiedInStep = copied;
  // Later passes have another length.
  if (records) batch.weights.fill(0, 100);
  await trainer.write(initial(), { kind: 'share', share: 0.5 });
  losses.push(await step(), (await trainer.evaluate([batch])).lossSum / batch.count);
  await trainer.release();
  return { losses, copiedInStep };
}

const hasAdapters = process.argv[2] === 'adapters';
const [cpu, webgpu] = [await train(nodeRuntime(), hasAdapters), await train(nodeRuntime('webgpu'), hasAdapters)];
process.stdout.write(JSON.stringify({ cpu, webgpu }));
