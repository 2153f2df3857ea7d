/** The child process of `probe.ts`: trains small models on one engine, sends the result, and exits. */

import { resolveRunFile } from '../../coordinator/config/run-file.ts';
import { flopPerStep } from '../../island/core/step-flop.ts';
import { createPyTorchEngine } from '../../island/node/trainer/pytorch-engine.ts';
import { flopPerTokenOf, type Speeds } from '../../market/core/model/throughput.ts';
import { HelioError } from '../../util/errors.ts';
import { Graph } from '../engine/graph.ts';
import { nodeRuntime } from '../engine/node-runtime.ts';
import { floatTensor } from '../engine/session.ts';
import { modelOf, trainingOf } from '../layout/layout.ts';
import { parametersOf } from '../models/model.ts';
import { countParameters, initializeParameters } from '../tensor/parameters.ts';
import { type StepResult, Trainer } from '../training/trainer.ts';
import { randomBatch } from './benchmark.ts';
import { compareSteps } from './compare-steps.ts';
import type { ProbeRequest, ProbeResult } from './probe.ts';
import { EMBEDDED_CPU, type Selection } from './selection.ts';

interface Model {
  readonly architecture: 'gpt2' | 'llama';
  readonly vocabularySize: number;
  readonly context: number;
  readonly width: number;
  readonly layers: number;
  /** Rows per GPU. */
  readonly batch: number;
}

const CHECKED: Model = { architecture: 'llama', vocabularySize: 256, context: 32, width: 64, layers: 2, batch: 4 };
const CHECKED_STEPS = 4;

/** Models of 0.14, 0.94, 8 and 92 million parameters. A GPU is far from its full speed on all but the last. */
const TIMED: readonly Model[] = [
  { architecture: 'gpt2', vocabularySize: 512, context: 64, width: 64, layers: 2, batch: 4 },
  { architecture: 'gpt2', vocabularySize: 1024, context: 128, width: 128, layers: 4, batch: 8 },
  { architecture: 'gpt2', vocabularySize: 2048, context: 256, width: 384, layers: 4, batch: 2 },
  { architecture: 'gpt2', vocabularySize: 8192, context: 512, width: 768, layers: 12, batch: 4 },
];
const MAX_TIMED_STEPS = 15;
const MAX_TIMED_MS = 2_000;

async function withEngine<T>(
  selection: Selection,
  { architecture, vocabularySize, context, width, layers, batch }: Model,
  threads: number,
  work: (step: () => Promise<StepResult>, facts: { precision: string; flop: number; parameters: number }) => Promise<T>,
): Promise<T> {
  const runFile = {
    // The steps take random tokens, so this file is never opened.
    data: 'unused.txt',
    model: { architecture, width, layers, heads: 4 },
    context,
    batch: batch * (selection.pytorch?.gpus ?? 1),
    inner: { optimizer: 'adamw', rate: 0.003, warmUpSteps: 0 },
  };
  const job = resolveRunFile(JSON.stringify(runFile), 'self-test.yaml', '.');
  const sizes = { kind: 'text', vocabularySize } as const;
  const training = trainingOf(job, modelOf(job, sizes));
  const specs = parametersOf(training.model);
  const parameters = initializeParameters(specs, 1);
  const engine =
    selection.pytorch === undefined
      ? await Trainer.create({ ...training, runtime: nodeRuntime(selection.device), threads }, parameters)
      : await createPyTorchEngine({ kind: 'pytorch', ...selection.pytorch }, { job, sizes, threads }, parameters);
  const data = randomBatch(training.model, job.batch);
  const precision = 'facts' in engine ? engine.facts.precision : 'float32';
  try {
    return await work(() => engine.step(data), {
      precision,
      flop: flopPerStep(training),
      parameters: countParameters(specs),
    });
  } finally {
    await engine.release();
  }
}

/** @returns what is wrong with the engine's results; undefined if they agree with the CPU's */
async function check(selection: Selection, threads: number): Promise<string | undefined> {
  const train = (on: Selection, model: Model) =>
    withEngine(on, model, threads, async (step, { precision }) => {
      const steps: StepResult[] = [];
      while (steps.length < CHECKED_STEPS) steps.push(await step());
      return { steps, precision };
    });
  const { steps, precision } = await train(selection, CHECKED);
  const expected = await train(EMBEDDED_CPU, { ...CHECKED, batch: CHECKED.batch * (selection.pytorch?.gpus ?? 1) });
  return compareSteps(steps, expected.steps, precision);
}

/** The speed of the median step, after one that warms up. */
const speedOf = (selection: Selection, model: Model, threads: number): Promise<Speeds[number]> =>
  withEngine(selection, model, threads, async (step, { flop, parameters }) => {
    await step();
    const stepsMs: number[] = [];
    const endMs = performance.now() + MAX_TIMED_MS;
    do {
      const startMs = performance.now();
      await step();
      stepsMs.push(performance.now() - startMs);
    } while (stepsMs.length < MAX_TIMED_STEPS && performance.now() < endMs);
    const medianMs = stepsMs.toSorted((a, b) => a - b)[Math.floor(stepsMs.length / 2)]!;
    return { flopPerToken: flopPerTokenOf(parameters), flopPerS: Math.max(1, Math.round((1000 * flop) / medianMs)) };
  });

async function speedupOf(selection: Selection, threads: number): Promise<number> {
  const { flopPerS } = await speedOf(selection, TIMED[2]!, threads);
  return flopPerS / (await speedOf(EMBEDDED_CPU, TIMED[2]!, threads)).flopPerS;
}

/** 14 GFLOP/s for a product of size 1,024. The slowest integrated GPUs are several times faster. */
const SOFTWARE_PRODUCT_MS = 150;

/** A software adapter would need minutes to fail the full comparison, and the slowest fail the small product. */
const isSoftwareAdapter = async (): Promise<boolean> => (await isProductSlow(256)) || isProductSlow(1_024);

async function isProductSlow(size: number): Promise<boolean> {
  const shape = [size, size];
  const graph = new Graph();
  const matrix = graph.input('matrix', 'float32', shape);
  graph.output('square', graph.one('MatMul', [matrix, matrix]));
  const session = await nodeRuntime('webgpu').compile(graph, 'matrix product', { threads: 1 });
  const feeds = { matrix: floatTensor(new Float32Array(size ** 2).fill(1), shape) };
  let isSlow = true;
  // The first run also compiles the shader.
  for (let run = 0; run < 3 && isSlow; run++) {
    const startMs = performance.now();
    await session.run(feeds);
    isSlow = performance.now() - startMs > SOFTWARE_PRODUCT_MS;
  }
  await session.release();
  return isSlow;
}

/** The speed at which the largest model takes about two seconds a step. */
const LARGEST_FROM_FLOP_PER_S = 5e11;

async function speedsOf(selection: Selection, threads: number): Promise<Speeds> {
  const speeds: Speeds = [];
  for (const model of TIMED.slice(0, -1)) speeds.push(await speedOf(selection, model, threads));
  if (speeds.at(-1)!.flopPerS < LARGEST_FROM_FLOP_PER_S) return speeds;
  // A small GPU may lack the memory for this model.
  return speedOf(selection, TIMED.at(-1)!, threads).then(
    (largest) => [...speeds, largest],
    () => speeds,
  );
}

async function run({ task, selection, threads }: ProbeRequest): Promise<ProbeResult> {
  try {
    if (task === 'measure') return { speeds: await speedsOf(selection, threads) };
    if (task === 'compare' && selection.device === 'webgpu' && (await isSoftwareAdapter()))
      return { failure: 'its adapter is as slow as a software renderer' };
    const failure = await check(selection, threads);
    if (failure !== undefined) return { failure };
    return task === 'compare' ? { speedup: await speedupOf(selection, threads) } : {};
  } catch (error) {
    return { failure: error instanceof HelioError ? error.what : String(error) };
  }
}

process.once('message', async (request: ProbeRequest) => process.send!(await run(request), () => process.exit()));
process.on('disconnect', () => process.exit());
