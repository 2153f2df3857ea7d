import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import type { Batch } from '../../src/data/batches.ts';
import { checkpointFolder } from '../../src/island/node/trainer/platform.ts';
import { createPyTorchEngine } from '../../src/island/node/trainer/pytorch-engine.ts';
import { openIslandCheckpoint, saveIslandCheckpoint } from '../../src/island/trainer/checkpoint.ts';
import { nodeRuntime } from '../../src/ml/engine/node-runtime.ts';
import { modelOf, trainingOf } from '../../src/ml/layout/layout.ts';
import type { PyTorchChoice } from '../../src/ml/pytorch/engine-choice.ts';
import { initializeParameters, type ParameterArrays, trainable } from '../../src/ml/tensor/parameters.ts';
import { layOutSafetensors } from '../../src/ml/tensor/safetensors-layout.ts';
import { inMemory } from '../../src/ml/tensor/tensor-source.ts';
import { StepInterrupted } from '../../src/ml/training/step-interrupted.ts';
import type { Recording } from '../../src/ml/training/step-record.ts';
import { Trainer } from '../../src/ml/training/trainer.ts';
import { type TrainingEngine, writeKeeping } from '../../src/ml/training/training-engine.ts';
import { writePiecesAtomic } from '../../src/util/files.ts';
import { childPids, totalCpuS, totalPeakMemoryBytes } from '../../src/util/process-usage.ts';
import { newFlag, suspendableTrainer } from '../island/suspendable-trainer.ts';
import { dataOf, jobOf, RUNS, specsOf } from '../island/training-reference.ts';
import { crowdedRanks } from '../shared/crowded-ranks.ts';
import { firstVariants, IS_SOAK } from '../soak.ts';
import {
  cpuSecondsOf,
  engineProcesses,
  forkedPython,
  isRunning,
  listeningAddressesOf,
  PYTHON,
  peakBytesOf,
} from './python.ts';

/** The embedded engine is the reference: its results are checked against PyTorch and transformers elsewhere. */

const SEED = 5;
const TINY = { layers: 2, width: 32, heads: 4 };
/** With fewer layers, the gathered weights would outweigh what sharding saves. */
const DEEP = { ...TINY, layers: 6 };
const MLP = { data: 'table', model: { architecture: 'mlp', hidden: [8] } };
const ON_CPU: PyTorchChoice = { kind: 'pytorch', python: forkedPython(), device: 'cpu' };
const NEW_PROCESS = { python: PYTHON ?? '' };
const DECODER = {
  vocab_size: 64,
  hidden_size: 16,
  intermediate_size: 24,
  num_hidden_layers: 2,
  num_attention_heads: 4,
  num_key_value_heads: 2,
  max_position_embeddings: 32,
};
const baseRun = (config: object) => ({
  model: { architecture: 'base', base: './base', config: { ...DECODER, ...config } },
});
const CASES = [
  ...RUNS.filter(({ steps }) => steps < 10),
  { name: 'mistral', run: baseRun({ model_type: 'mistral', sliding_window: null }) },
  { name: 'qwen2', run: baseRun({ model_type: 'qwen2' }) },
  { name: 'mlp, SCAFFOLD', run: { ...MLP, inner: { optimizer: 'sgd' }, outer: { strategy: 'scaffold' } } },
  {
    name: 'mlp, a tensor larger than one request',
    run: { ...MLP, model: { architecture: 'mlp', hidden: [1100, 1000] }, inner: { optimizer: 'sgd' } },
  },
];
const SHARDED_CASES = [
  // The third rank holds none of the four weights of a query norm.
  { name: 'AdamW, empty shards', run: baseRun({ model_type: 'qwen3', head_dim: 4, num_hidden_layers: 8 }) },
  { name: 'Muon, FedProx', run: { model: DEEP, inner: { dropout: 0.1, microBatches: 2 }, outer: { proximal: 0.1 } } },
  { name: 'SCAFFOLD', run: { model: DEEP, inner: { optimizer: 'sgd' }, outer: { strategy: 'scaffold' } } },
];
/** These cover every architecture of our own, every optimizer and the transformers path. */
const CORE_CASES = /^(llama, adamw|gpt2, muon|qwen3 with adapters|cnn|mlp, SCAFFOLD|mlp, a tensor)/;

function scratch(): string {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-engine-'));
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  return folder;
}

/** Ranks that lack the memory for a replica each. */
const sharded = (gpus: number) => ({ gpus, env: crowdedRanks(ON_CPU.python, scratch()) });

function setUp(run: object) {
  const job = jobOf(run);
  const { sizes, batches, heldOut } = dataOf(job, SEED);
  const model = modelOf(job, sizes);
  const specs = specsOf(model);
  const initial = initializeParameters(specs, 1);
  const frozen = specs.filter((spec) => spec.frozen === true);
  const baseFile = frozen.length === 0 ? undefined : path.join(scratch(), 'base.safetensors');
  if (baseFile !== undefined) {
    const tensors = new Map(frozen.map(({ name, shape }) => [name, inMemory(shape, initial.get(name)!)]));
    writePiecesAtomic(baseFile, layOutSafetensors(tensors).pieces());
  }
  const released = <T extends TrainingEngine>(engine: T): T => {
    onTestFinished(() => engine.release());
    return engine;
  };
  const { microBatches } = job.inner;
  const batchesAt = (step: number): Batch[] =>
    Array.from({ length: microBatches }, (_, i) => batches(step * microBatches + i));
  return {
    heldOut,
    initial: new Map(trainable(specs).map(({ name }) => [name, initial.get(name)!])),
    embedded: async () =>
      released(
        await Trainer.create({ ...trainingOf(job, model), seed: SEED, runtime: nodeRuntime(), threads: 1 }, initial),
      ),
    pytorch: async (choice: Partial<PyTorchChoice> = {}, recording?: Recording) => {
      const said: string[] = [];
      const say = (sentence: string) => void said.push(sentence);
      const options = { job, sizes, seed: SEED, threads: 1, baseFile, exact: true, recording, say };
      const engine = released(await createPyTorchEngine({ ...ON_CPU, ...choice }, options, initial));
      expect(said.join().includes('sharded')).toBe(choice.env?.PYTHON_EXEC !== undefined);
      return engine;
    },
    batchesAt,
    step: (engine: TrainingEngine) => engine.step(...batchesAt(engine.steps)),
  };
}

const copyOf = (arrays: ParameterArrays, factor = 1): Map<string, Float32Array> =>
  new Map([...arrays].map(([name, data]) => [name, data.map((x) => factor * x)]));

/** ‖a − b‖ / ‖b − origin‖ over all tensors. */
function relativeDistance(a: ParameterArrays, b: ParameterArrays, origin: ParameterArrays = new Map()): number {
  expect([...a.keys()].sort()).toEqual([...b.keys()].sort());
  let [apart, moved] = [0, 0];
  for (const [name, reference] of b) {
    const [own, from] = [a.get(name)!, origin.get(name)];
    reference.forEach((x, i) => {
      // Softmax cancels GPT-2's key bias, so its gradient is pure rounding error, which Adam scales up.
      if (name.includes('c_attn.bias') && Math.floor((3 * i) / reference.length) === 1) return;
      apart += (own[i]! - x) ** 2;
      moved += (x - (from?.[i] ?? 0)) ** 2;
    });
  }
  return Math.sqrt(apart / moved);
}

/** Trains through every kind of merge, as an island does. */
async function exercise(engine: TrainingEngine, { step, heldOut, initial }: ReturnType<typeof setUp>) {
  const steps = [await step(engine), await step(engine)];
  const evaluations = [await engine.evaluate(heldOut)];
  const { parameters, moments } = await engine.save();
  const snapshot = copyOf(await engine.read([...parameters.keys()]));
  const shared = [...moments.keys()].slice(0, 1);
  const momentum = copyOf(await engine.read(shared, new Float32Array(moments.get(shared[0]!)!.length)), 0.5);
  await engine.write(new Map([...initial, ...momentum]), { kind: 'share', share: 0.25 });
  await engine.correct(copyOf(initial, 0.1));
  steps.push(await step(engine));
  // This evaluates the global parameters and must leave the local ones as they are.
  evaluations.push(await engine.evaluate(heldOut));
  engine.reseed(SEED + 1);
  steps.push(await step(engine));
  await engine.write(copyOf(snapshot, 0.999), { kind: 'moved', from: snapshot });
  engine.skipTo(6);
  engine.setScheduleLead!(0.5, 1.5);
  steps.push(await step(engine));
  const state = await engine.save();
  return {
    steps,
    evaluations,
    measured: copyOf(await engine.measured()),
    state: { ...state, parameters: copyOf(state.parameters), moments: copyOf(state.moments) },
  };
}

async function expectParity(run: object, choice: Partial<PyTorchChoice> = {}): Promise<void> {
  const setup = setUp(run);
  const expected = await exercise(await setup.embedded(), setup);
  const found = await exercise(await setup.pytorch(choice), setup);
  expect(found.steps).toEqual(
    expected.steps.map((step) => ({
      ...step,
      loss: expect.closeTo(step.loss, 4),
      gradNorm: expect.closeTo(step.gradNorm, 3),
    })),
  );
  expect(found.evaluations).toEqual(
    expected.evaluations.map((each) => ({ ...each, lossSum: expect.closeTo(each.lossSum, 2) })),
  );
  expect(relativeDistance(found.state.parameters, expected.state.parameters, setup.initial)).toBeLessThan(1e-3);
  expect(relativeDistance(found.state.moments, expected.state.moments)).toBeLessThan(1e-3);
  expect(relativeDistance(found.measured, expected.measured, setup.initial)).toBeLessThan(1e-3);
  expect(found.state).toMatchObject({ step: 7, age: 5, lossScale: 1, goodSteps: 0 });
}

describe.skipIf(PYTHON === undefined)('the PyTorch engine', () => {
  it.each(CASES.filter(({ name }) => IS_SOAK || CORE_CASES.test(name)))(
    'matches the embedded engine: $name',
    ({ run }) => expectParity(run),
  );

  it('matches the embedded engine with two ranks under torchrun', () =>
    expectParity({ model: TINY, inner: { dropout: 0.1, microBatches: 2 } }, { gpus: 2 }));

  it.each(firstVariants(2, SHARDED_CASES))('matches the embedded engine with three sharded ranks: $name', ({ run }) =>
    expectParity(run, sharded(3)),
  );

  it('records a step of sharded ranks as that of one device', async () => {
    const { pytorch, step, initial } = setUp({ model: DEEP });
    const names = [...initial.keys()].reverse();
    const length = [...initial.values()].reduce((sum, values) => sum + values.length, 0);
    const every = (stride: number) => Array.from({ length: Math.floor(length / stride) }, (_, i) => i * stride);
    const recorded = async (choice: Partial<PyTorchChoice>) => {
      const engine = await pytorch(choice, { names, weightIndices: every(7), gradientIndices: every(11) });
      const { weights, weightSample, microBatches } = (await step(engine)).record!;
      const { buffer, hash } = weights as { readonly buffer: string; readonly hash: string };
      const copy = Buffer.from((await engine.buffers.read(buffer, 0, length)).buffer).toString('base64');
      const sum = microBatches[0]!.gradient.map((_, i) => microBatches.reduce((x, each) => x + each.gradient[i]!, 0));
      return { exact: { hash, weightSample, copy }, gradient: new Map([['all', sum]]) };
    };
    const [found, expected] = [await recorded(sharded(3)), await recorded({})];
    expect(found.exact).toEqual(expected.exact);
    expect(relativeDistance(found.gradient, expected.gradient)).toBeLessThan(1e-4);
  });

  it('resumes a checkpoint of the embedded engine, and writes one that the embedded engine resumes', async () => {
    const { embedded, pytorch, step, initial } = setUp({ model: DEEP });
    const store = checkpointFolder(scratch());
    const reference = await embedded();
    for (let i = 0; i < 8; i++) await step(reference);
    let engine: TrainingEngine = await embedded();
    for (const [checkpoint, next] of [
      ['a', () => pytorch(sharded(2))],
      ['b', pytorch],
      ['c', embedded],
    ] as const) {
      for (let i = 0; i < 2; i++) await step(engine);
      const exchange = { residuals: [], memories: [] };
      await saveIslandCheckpoint(store, { run: 'r', checkpoint, trainer: await engine.save(), clocks: [], exchange });
      engine = await next();
      const saved = (await openIslandCheckpoint(store, 'r', checkpoint))!;
      await engine.load(saved.trainer);
      saved.close();
    }
    for (let i = 0; i < 2; i++) await step(engine);
    expect(relativeDistance(await engine.measured(), await reference.measured(), initial)).toBeLessThan(1e-3);
  });

  const LAYOUTS = ['one rank', 'two sharded ranks', ...(IS_SOAK ? ['two replicas'] : [])];
  it.each(LAYOUTS)('gives the same bits with queued steps and host buffers (%s)', async (layout) => {
    const isSharded = layout === 'two sharded ranks';
    const { pytorch, step, batchesAt, heldOut, initial } = setUp(isSharded ? { model: DEEP } : CASES.at(-1)!.run);
    const engine = await pytorch(isSharded ? sharded(2) : { gpus: layout === 'one rank' ? 1 : 2 });
    const [names, { buffers }] = [[...initial.keys()], engine];
    const flat = (arrays: ParameterArrays): Buffer =>
      Buffer.concat(names.map((name) => Buffer.from(arrays.get(name)!.slice().buffer)));
    const saved = await engine.save();
    const start = { ...saved, parameters: copyOf(saved.parameters), moments: copyOf(saved.moments) };
    const merged = copyOf(initial, 0.9);
    const finish = async (global: ParameterArrays, from: ParameterArrays) => {
      await writeKeeping(engine, global, { kind: 'moved', from, scale: 0.6 });
      const evaluation = await engine.evaluate(heldOut);
      return { evaluation, isMeasured: flat(await engine.measured()).equals(flat(merged)), step: await step(engine) };
    };

    const steps = [await step(engine)];
    const snapshot = await engine.read(names);
    steps.push(await step(engine), await step(engine));
    const expected = { ...(await finish(merged, snapshot)), isMeasured: true };
    const parameters = flat(await engine.read(names));

    await engine.load(start);
    await step(engine);
    await buffers.capture('snapshot', names);
    const values = new Float32Array(new Uint8Array(flat(merged)).buffer);
    const [second, third, read] = await Promise.all([
      engine.step(...batchesAt(1)),
      engine.step(...batchesAt(2)),
      buffers.read('snapshot', 0, values.length),
      buffers.fill('merge', values.length, 7, values.slice(7), names),
      buffers.fill('merge', values.length, 0, values.slice(0, 7), names),
    ]);
    expect([second, third]).toEqual(steps.slice(1));
    expect(Buffer.from(read.buffer).equals(flat(snapshot))).toBe(true);
    expect(await finish(buffers.arrays('merge', names), buffers.arrays('snapshot', names))).toEqual(expected);
    expect(flat(await engine.read(names)).equals(parameters)).toBe(true);
  });

  it('keeps a queued step, a snapshot, a staged merge and a checkpoint in progress through a suspension', async () => {
    const settings = { inner: { optimizer: 'adamw' }, outer: { strategy: 'fedavg' } };
    const kept = { kind: 'moved', scale: 0.6 } as const;
    const reference = await suspendableTrainer(scratch(), settings);
    const { trainer, holder } = await suspendableTrainer(scratch(), settings, { engine: ON_CPU });
    onTestFinished(() => Promise.all([trainer.release(), reference.trainer.release()]).then(() => {}));
    const expectNear = (found: Float32Array, expected: Float32Array): void =>
      expect(relativeDistance(new Map([['all', found]]), new Map([['all', expected]]))).toBeLessThan(1e-5);

    await reference.steps(1);
    const from = await reference.trainer.snapshot(0);
    const merged = from.map((x) => 0.9 * x);
    await reference.steps(2);
    await reference.trainer.take(0, merged, { ...kept, from }, 3);
    await reference.steps(1);

    expect(await trainer.canStage()).toBe(true);
    await trainer.step();
    await trainer.capture(0);
    await trainer.save('000001', [], { residuals: [], memories: [] });
    await trainer.stage(0, 0, 0, merged.slice(0, 5));
    expect(await trainer.step(0, true)).toMatchObject({ isNextQueued: true });
    await holder.suspend();
    expect(engineProcesses(process.pid)).toEqual([]);
    expect(await trainer.step()).toMatchObject({ tokens: 16 });
    expectNear(await trainer.readCaptured(0, 0, from.length), from);
    await trainer.stage(0, 0, 5, merged.slice(5));
    await trainer.takeStaged(0, 0, kept, 3);
    await holder.resume();
    await trainer.step();
    expectNear(await trainer.snapshot(0), await reference.trainer.snapshot(0));
    expect((await trainer.evaluate(0, 1)).lossSum).toBeCloseTo((await reference.trainer.evaluate(0, 1)).lossSum, 3);
    await trainer.saved();
    await trainer.restore('000001', []);
    expectNear(await trainer.snapshot(0), from);
  });

  it("ends the first start and a later one at the owner's pause, and loses no state", async () => {
    const [folder, flag] = [scratch(), newFlag()];
    const marker = path.join(folder, 'loading');
    // A load that never ends.
    writeFileSync(
      path.join(folder, 'torch.py'),
      `import time\nopen(${JSON.stringify(marker)}, "w")\ntime.sleep(3600)\n`,
    );
    const engine = { ...ON_CPU, ...NEW_PROCESS, env: { PYTHONPATH: folder }, fallBack: true };
    const pauseWhileLoading = async (): Promise<void> => {
      await expect.poll(() => existsSync(marker), { timeout: 60_000 }).toBe(true);
      expect(engineProcesses(process.pid)).toHaveLength(1);
      rmSync(marker);
      flag[0] = 1;
    };
    const [paused] = await Promise.all([suspendableTrainer(scratch(), {}, { engine, flag }), pauseWhileLoading()]);
    const reference = await suspendableTrainer(scratch(), {});
    onTestFinished(() => Promise.all([paused.trainer.release(), reference.trainer.release()]).then(() => {}));
    expect([engineProcesses(process.pid), paused.starts]).toEqual([[], []]);
    const trainEmbedded = async (): Promise<void> => {
      flag[0] = 0;
      paused.platform.useEngine({ kind: 'embedded' });
      await paused.holder.resume();
      await paused.steps(2);
    };
    await trainEmbedded();
    await paused.holder.suspend();
    paused.platform.useEngine(engine);
    await Promise.all([expect(paused.holder.resume()).rejects.toThrow(StepInterrupted), pauseWhileLoading()]);
    expect(engineProcesses(process.pid)).toEqual([]);
    await trainEmbedded();
    await reference.steps(4);
    expect(await paused.trainer.snapshot(0)).toEqual(await reference.trainer.snapshot(0));
  });

  it('skips a step whose gradient is not finite, and keeps its state when training diverges', async () => {
    const { pytorch, batchesAt, initial } = setUp(MLP);
    const engine = await pytorch();
    const [batch] = batchesAt(0);
    const broken = { ...batch!, input: new Float32Array(batch!.input.length).fill(Number.NaN) };
    for (let i = 0; i < 9; i++)
      expect(await engine.step(broken)).toMatchObject({ skipped: true, tokens: 0, loss: Number.NaN });
    await expect(engine.step(broken)).rejects.toMatchObject({ code: 'HELIO-2002' });
    expect(copyOf(await engine.measured())).toEqual(initial);
  });

  it('ignores output and signals, counts its CPU time and memory, and reports being killed', async () => {
    const folder = scratch();
    writeFileSync(path.join(folder, 'sitecustomize.py'), 'print("noise" * 100_000, flush=True)\n');
    const { pytorch, step } = setUp(MLP);
    const childCpuS = (): number => totalCpuS() - (process.cpuUsage().user + process.cpuUsage().system) / 1e6;
    const beforeS = childCpuS();
    const engine = await pytorch({ ...NEW_PROCESS, env: { PYTHONPATH: folder } });
    const [pid] = engineProcesses(process.pid) as [number];
    expect(childPids()).toEqual([pid]);
    for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.kill(pid, signal);
    expect((await step(engine)).skipped).toBe(false);
    expect(childCpuS() - beforeS).toBeCloseTo(cpuSecondsOf(pid), 0);
    expect(totalPeakMemoryBytes()).toBeGreaterThan(0.95 * (peakBytesOf(process.pid) + peakBytesOf(pid)));
    const { parameters } = await engine.save();
    process.kill(pid, 'SIGKILL');
    expect(() => [...parameters]).toThrow(/stopped \(signal SIGKILL\), probably because the machine ran out of memory/);
    await expect(step(engine)).rejects.toMatchObject({ code: 'HELIO-2005' });
  });

  it.each(IS_SOAK ? [1, 2] : [1])('abandons an interrupted step without changing its state: %i ranks', async (gpus) => {
    const { pytorch, step } = setUp(MLP);
    const engine = await pytorch({ gpus });
    const state = async () => {
      const { parameters, moments, ...counters } = await engine.save();
      return { ...counters, parameters: [...parameters], moments: [...moments] };
    };
    await step(engine);
    const before = await state();
    engine.interrupt();
    await expect(step(engine)).rejects.toThrow(StepInterrupted);
    expect(await state()).toEqual(before);
    await engine.release();
  });

  it('listens only on loopback, reports the crash of one rank, and ends the others', async () => {
    const { pytorch, step } = setUp(MLP);
    const engine = await pytorch({ gpus: 2 });
    const pids = engineProcesses(process.pid);
    expect(pids).toHaveLength(3);
    expect(new Set(pids.flatMap(listeningAddressesOf))).toEqual(new Set(['0100007F']));
    process.kill(pids[2]!, 'SIGABRT');
    await expect(step(engine)).rejects.toMatchObject({ code: 'HELIO-2005' });
    await engine.release();
    await expect.poll(() => pids.filter(isRunning)).toEqual([]);
  });

  it.each(IS_SOAK ? [1, 2] : [1])('ends with a parent that is killed (%i ranks)', async (gpus) => {
    const source = (file: string): string => JSON.stringify(new URL(file, import.meta.url).href);
    const program = `
      const { createPyTorchEngine } = await import(${source('../../src/island/node/trainer/pytorch-engine.ts')});
      const options = { job: ${JSON.stringify(jobOf(MLP))}, sizes: { kind: 'examples', shape: [5], outputs: 3 }, threads: 1 };
      await createPyTorchEngine(${JSON.stringify({ ...ON_CPU, gpus })}, options, new Map());
      console.log('ready');`;
    const file = path.join(scratch(), 'parent.mjs');
    writeFileSync(file, program);
    const parent = spawn(process.execPath, [file], { stdio: ['ignore', 'pipe', 'inherit'] });
    onTestFinished(() => void parent.kill('SIGKILL'));
    await once(parent.stdout, 'data');
    const pids = engineProcesses(parent.pid!);
    expect(pids).toHaveLength(gpus === 1 ? 1 : 3);
    parent.kill('SIGKILL');
    await expect.poll(() => pids.filter(isRunning)).toEqual([]);
  });

  it('says what is lacking: the device, or memory', async () => {
    await expect(setUp(MLP).pytorch({ device: 'cuda:99' })).rejects.toMatchObject({
      code: 'HELIO-2003',
      what: expect.stringMatching(/no cuda device|no device cuda:99/),
    });
    const small = jobOf(MLP);
    // One matrix of 4 TB.
    const job = { ...small, model: { ...small.model, hidden: [2 ** 20, 2 ** 20] } };
    const huge = createPyTorchEngine(
      ON_CPU,
      { job, sizes: { kind: 'examples', shape: [5], outputs: 3 }, threads: 1 },
      new Map(),
    );
    await expect(huge).rejects.toMatchObject({ code: 'HELIO-2003', what: expect.stringContaining('memory') });
    expect(engineProcesses(process.pid)).toEqual([]);
  });
});
