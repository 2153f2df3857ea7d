import { type Batch, splitBatch } from '../../../../data/batches.ts';
import { unpack } from '../../../../exchange/outer/fragments/fragments.ts';
import { minParameterCounts } from '../../../../island/core/memory-need.ts';
import type { Assignment } from '../../../../island/core/trainer-interface.ts';
import { recordingOf } from '../../../../island/features/verification/retained-steps.ts';
import type { NodeTrainerPlatform } from '../../../../island/node/trainer/platform.ts';
import { createPyTorchEngine } from '../../../../island/node/trainer/pytorch-engine.ts';
import { openParameters } from '../../../../island/trainer/assigned-parameters.ts';
import { createEmbeddedEngine } from '../../../../island/trainer/embedded-engine.ts';
import { modelOf, trainingOf } from '../../../../ml/layout/layout.ts';
import type { PyTorchChoice } from '../../../../ml/pytorch/engine-choice.ts';
import type { Numerics } from '../../../../ml/training/step-record.ts';
import type { TrainingEngine } from '../../../../ml/training/training-engine.ts';

export interface GradientRequest {
  /** The island's arithmetic. The recomputation has the same base, in float32. */
  readonly numerics: Numerics;
  readonly weights: Float32Array;
  /** The step's batches, and the rows to recompute; empty for all. */
  readonly batches: readonly Batch[];
  readonly rows: readonly number[];
  /** These determine the dropout masks. */
  readonly place: number;
  readonly seed: number;
}

export interface RecomputedGradient {
  /** A sample of the rows' term in the gradient of the step's mean loss. */
  readonly gradient: Float32Array;
  readonly lossSum: number;
}

/** The parts of a run that a verifier needs. */
export type VerifiedRun = Pick<Assignment, 'job' | 'fragments' | 'preparation' | 'base' | 'threads'>;

/** Up to this size, a base takes less memory than Python itself, and a check less time than Python's start. */
const MAX_SMALL_BASE_PARAMETERS = 5e7;

/**
 * Recomputes micro-batches with the islands' own engines. It holds one engine, for the base format that was last asked
 * for, or one per format if the base is small.
 */
export class GradientEngine {
  readonly #platform: NodeTrainerPlatform;
  readonly #engines = new Map<string, TrainingEngine>();

  constructor(platform: NodeTrainerPlatform) {
    this.#platform = platform;
  }

  /** @param pyTorch undefined for the embedded engine */
  async recompute(run: VerifiedRun, request: GradientRequest, pyTorch?: PyTorchChoice): Promise<RecomputedGradient> {
    const { numerics, weights, batches, rows, place, seed } = request;
    const key = `${numerics.base} ${pyTorch?.device}`;
    if (!this.#engines.has(key)) {
      const { frozen = Number.POSITIVE_INFINITY } = minParameterCounts(run.job) ?? {};
      if (frozen === 0 || frozen > MAX_SMALL_BASE_PARAMETERS) await this.release();
      this.#engines.set(key, await this.#start(run, request, pyTorch));
    }
    const engine = this.#engines.get(key)!;
    // Dropout masks belong to a row's position, and the embedded engine's graphs have fixed shapes.
    const own =
      rows.length === 0 ? batches : selectRows(batches, rows, pyTorch !== undefined && !run.job.inner.dropout);
    await engine.write(unpack(run.fragments[0]!, weights));
    engine.moveTo(place);
    engine.reseed(seed);
    const { loss, record } = await engine.step(...own);
    if (!(record!.weights instanceof Float32Array)) await engine.buffers!.free(record!.weights.buffer);
    // A device with little memory must fail, not refute honest work.
    if (record!.numerics.base !== numerics.base)
      throw new Error(`the engine holds the base as ${record!.numerics.base}`);
    const share = termsOf(own) / termsOf(batches);
    const sum = (i: number): number => record!.microBatches.reduce((total, { gradient }) => total + gradient[i]!, 0);
    return { gradient: record!.microBatches[0]!.gradient.map((_, i) => share * sum(i)), lossSum: loss * termsOf(own) };
  }

  async release(): Promise<void> {
    const engines = [...this.#engines.values()];
    this.#engines.clear();
    await Promise.all(engines.map((engine) => engine.release()));
  }

  async #start(run: VerifiedRun, { numerics, weights }: GradientRequest, pyTorch: PyTorchChoice | undefined) {
    const { model: given, inner } = run.job;
    const job = {
      ...run.job,
      model: { ...given, quantization: numerics.base },
      inner: { ...inner, precision: 'float32' },
    } as const;
    const data = { access: { kind: 'delivered' }, offer: { kind: 'private' }, shard: { index: 0, count: 1 } } as const;
    const place = { run: '', island: '', device: 'cpu', stateFolder: '' } as const;
    const assignment: Assignment = { ...run, ...place, job, data: { ...data, evaluates: false } };
    const sizes = this.#platform.dataSizes(assignment);
    const model = modelOf(job, sizes);
    const [recording, { threads }] = [recordingOf(run.fragments[0]!), run];
    const { parameters, base } = openParameters(assignment, [weights], model, this.#platform);
    try {
      if (pyTorch === undefined) {
        const options = { ...trainingOf(job, model), threads, recording };
        return await createEmbeddedEngine(this.#platform, { assignment, options, parameters });
      }
      const baseFile = run.base !== null && 'file' in run.base ? run.base.file : undefined;
      const options = { job, sizes, threads, baseFile, recording, verifies: true };
      return await createPyTorchEngine(pyTorch, options, parameters);
    } finally {
      base?.close();
    }
  }
}

const termsOf = (batches: readonly Batch[]): number =>
  Math.max(
    1,
    batches.reduce((sum, { pairs, count }) => sum + (pairs ?? count), 0),
  );

/** @param mayDrop drops the other rows, instead of masking their targets */
function selectRows(batches: readonly Batch[], rows: readonly number[], mayDrop: boolean): readonly Batch[] {
  if (mayDrop) return batches.flatMap((batch) => splitBatch(batch, 1)).filter((_, row) => rows.includes(row));
  return batches.map((batch, index) => {
    const width = batch.weights.length / batch.shape[0]!;
    const isKept = (i: number): boolean => rows.includes(index * batch.shape[0]! + Math.floor(i / width));
    const weights = batch.weights.map((weight, i) => (isKept(i) ? weight : 0));
    return { ...batch, weights, count: weights.reduce((sum, weight) => sum + weight, 0) };
  });
}
