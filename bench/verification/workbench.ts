/** Opens a real base model with LoRA, and starts the islands' engines on it as an island does. */
import { existsSync } from 'node:fs';
import path from 'node:path';
import { resolveRunFile } from '../../src/coordinator/config/run-file.ts';
import { frozenFile, initialParameters } from '../../src/coordinator/run/prepare/parameters.ts';
import { type BuiltinRun, prepareRun } from '../../src/coordinator/run/prepare/prepare-run.ts';
import type { VerifiedRun } from '../../src/coordinator/run/verification/steps/gradient-engine.ts';
import type { Batch } from '../../src/data/batches.ts';
import { pack } from '../../src/exchange/outer/fragments/fragments.ts';
import type { Assignment } from '../../src/island/core/trainer-interface.ts';
import { recordingOf } from '../../src/island/features/verification/retained-steps.ts';
import { NodeTrainerPlatform } from '../../src/island/node/trainer/platform.ts';
import { createPyTorchEngine } from '../../src/island/node/trainer/pytorch-engine.ts';
import { openParameters } from '../../src/island/trainer/assigned-parameters.ts';
import { createEmbeddedEngine } from '../../src/island/trainer/embedded-engine.ts';
import { trainingOf } from '../../src/ml/layout/layout.ts';
import type { PyTorchChoice } from '../../src/ml/pytorch/engine-choice.ts';
import type { Numerics, StepRecord } from '../../src/ml/training/step-record.ts';
import type { TrainingEngine } from '../../src/ml/training/training-engine.ts';
import { streamPiecesAtomic } from '../../src/util/files.ts';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';

/** Base files and measured gradients. An interrupted benchmark resumes from them. */
export const CACHE = path.join(PACKAGE_FOLDER, '.heliotrope/verification');

export interface Workbench {
  readonly prepared: BuiltinRun;
  readonly run: VerifiedRun;
  readonly pyTorch: PyTorchChoice;
  /** The trainable weights before training. */
  readonly initial: Float32Array;
}

/** How an island computes. */
export interface Arithmetic extends Numerics {
  readonly threads?: number;
  /** For `engine/sitecustomize.py`. */
  readonly env?: Readonly<Record<string, string>>;
}

/** A job with one row in each step. Its data are records, so that both engines skip padding. */
export async function openWorkbench(python: string, base: string, context: number, more = {}): Promise<Workbench> {
  const runFile = {
    ...{ model: { base, lora: {} }, data: path.join(PACKAGE_FOLDER, 'data/wordnet/train.jsonl'), context, batch: 1 },
    ...{ inner: { optimizer: 'adamw', rate: 5e-4, warmUpSteps: 1 }, islands: 1, stop: { steps: 1_000 }, ...more },
  };
  const prepared = await prepareRun(resolveRunFile(JSON.stringify(runFile), 'verification.yaml', CACHE), CACHE);
  const { job, fragments, preparation } = prepared;
  const file = path.join(CACHE, `${path.basename(base)}.safetensors`);
  if (!existsSync(file)) await streamPiecesAtomic(file, frozenFile(prepared)!.pieces());
  return {
    prepared,
    run: { job, fragments, preparation: JSON.stringify(preparation), base: { file }, threads: 1 },
    pyTorch: { kind: 'pytorch', python, device: 'cpu' },
    initial: pack(fragments[0]!, initialParameters(prepared)),
  };
}

/** The caller releases the engine. */
export async function startIsland(
  { prepared, run, pyTorch, initial }: Workbench,
  { engine, precision, base: quantization, threads = 1, env }: Arithmetic,
  isRecording = true,
): Promise<TrainingEngine> {
  const job = {
    ...run.job,
    model: { ...run.job.model, quantization },
    inner: { ...run.job.inner, precision },
  } as Assignment['job'];
  const data = { access: { kind: 'delivered' }, offer: { kind: 'private' }, shard: { index: 0, count: 1 } } as const;
  const place = { run: '', island: '', device: 'cpu', stateFolder: '' } as const;
  const assignment: Assignment = { ...run, ...place, job, threads, data: { ...data, evaluates: false } };
  const platform = new NodeTrainerPlatform();
  const recording = isRecording ? recordingOf(run.fragments[0]!) : undefined;
  const { parameters, base } = openParameters(assignment, [initial], prepared.model, platform);
  try {
    if (engine === 'embedded') {
      const options = { ...trainingOf(job, prepared.model), threads, recording };
      return await createEmbeddedEngine(platform, { assignment, options, parameters });
    }
    const hooks = { PYTHONPATH: path.join(import.meta.dirname, 'engine'), OMP_WAIT_POLICY: 'PASSIVE', ...env };
    const baseFile = (run.base as { readonly file: string }).file;
    // Without `exact`, a CPU with fast bfloat16 would use it.
    const exact = quantization === 'none';
    const options = { job, sizes: platform.dataSizes(assignment), threads, baseFile, recording, exact };
    return await createPyTorchEngine({ ...pyTorch, env: hooks }, options, parameters);
  } finally {
    base?.close();
  }
}

/** Takes a step, and frees the weights that the engine has kept for a challenge. */
export async function recordedStep(engine: TrainingEngine, batch: Batch): Promise<StepRecord> {
  const record = (await engine.step(batch)).record!;
  if (!(record.weights instanceof Float32Array)) await engine.buffers!.free(record.weights.buffer);
  return record;
}
