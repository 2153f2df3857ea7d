import { mkdtempSync, rmSync } from 'node:fs';
import path from 'node:path';
import type { Checkpoint } from '../../api-schemas/history.ts';
import type { RunRecord } from '../../coordinator/core/events.ts';
import type { BlobStore } from '../../coordinator/store/blobs.ts';
import type { RunStore } from '../../coordinator/store/run-store.ts';
import { isLanguage, needsPyTorch } from '../../ml/models/model.ts';
import { HelioError } from '../../util/errors.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';
import { sampleModel } from './sampler.ts';
import { writeCheckpointModel } from './save-model.ts';

/** Lists a live run's checkpoints, exports them as model folders, and generates a text sample for each. */

type CheckpointRecord = RunRecord & { readonly kind: 'checkpoint' };

export interface CheckpointsOptions {
  readonly folder: string;
  readonly prepared: PreparedRun;
  readonly store: Pick<RunStore, 'records' | 'checkpoints'>;
  readonly blobs: BlobStore;
  readonly record: (record: RunRecord) => void;
}

/** Writing a model blocks the process for about 1 s per GB, so larger models are written only when the run ends. */
const MAX_PARAMETERS = 100_000_000;
/** Sampling takes at most this share of the wall time. */
const SAMPLE_SHARE = 0.05;
/** About the time that Python takes to import `transformers`. It counts toward that share from the start. */
const PYTORCH_START_MS = 5_000;

export class Checkpoints {
  readonly #options: CheckpointsOptions;
  readonly #closed = new AbortController();
  #isSampling = false;
  #nextSampleMs = 0;

  constructor(options: CheckpointsOptions) {
    this.#options = options;
    const { model } = options.prepared;
    if (model !== null && needsPyTorch(model)) this.#nextSampleMs = performance.now() + PYTORCH_START_MS / SAMPLE_SHARE;
  }

  /** Called with every record. Samples each completed checkpoint, within the time budget. */
  saw(record: RunRecord): void {
    if (record.kind !== 'checkpoint' || this.#isSampling || performance.now() < this.#nextSampleMs) return;
    const { model, parameterCount } = this.#options.prepared;
    if (model === null || !isLanguage(model) || parameterCount > MAX_PARAMETERS) return;
    const beganMs = performance.now();
    this.#isSampling = true;
    // A failed sample is skipped and does not affect the run.
    void this.#sample(record)
      .catch(() => {})
      .finally(() => {
        this.#isSampling = false;
        this.#nextSampleMs = performance.now() + (performance.now() - beganMs) / SAMPLE_SHARE;
      });
  }

  async list(): Promise<readonly Checkpoint[]> {
    const { store, prepared } = this.#options;
    const stored = new Set((await store.checkpoints()).map(({ id }) => id));
    const isSmall = prepared.parameterCount <= MAX_PARAMETERS;
    const { model } = prepared;
    const formats =
      model !== null && isLanguage(model) && !needsPyTorch(model) ? (['hf', 'gguf'] as const) : (['hf'] as const);
    return checkpointsIn(store, (id) => (isSmall && stored.has(id) ? formats : []));
  }

  /** @throws HelioError HELIO-1005 if the checkpoint no longer exists or the model is too large */
  async model(id: string): Promise<{ readonly folder: string; release(): void }> {
    const { store, blobs, prepared } = this.#options;
    const found = (await store.checkpoints()).find((each) => each.id === id);
    if (found === undefined || prepared.parameterCount > MAX_PARAMETERS)
      throw new HelioError(
        'HELIO-1005',
        found === undefined
          ? `Checkpoint ${id} no longer exists.`
          : `A model with ${prepared.parameterCount} parameters is written only when the run ends.`,
        found === undefined ? 'Choose a newer checkpoint.' : 'Wait for the run to end, or stop it.',
      );
    const folder = mkdtempSync(path.join(this.#options.folder, `.checkpoint-${id}-`));
    const release = (): void => rmSync(folder, { recursive: true, force: true });
    try {
      await writeCheckpointModel(folder, prepared, blobs, found.blobs);
      return { folder, release };
    } catch (error) {
      release();
      throw error;
    }
  }

  close(): void {
    this.#closed.abort();
  }

  async #sample({ checkpoint, runStep }: CheckpointRecord): Promise<void> {
    const { job } = this.#options.prepared;
    const { folder, release } = await this.model(checkpoint);
    try {
      const text = await sampleModel(folder, job, this.#closed.signal);
      if (text === undefined || this.#closed.signal.aborted) return;
      this.#options.record({ kind: 'sample', checkpoint, runStep, prompt: job.sample.prompt ?? '', text });
    } finally {
      release();
    }
  }
}

/** The checkpoints in a run's records, newest first. */
export async function checkpointsIn(
  history: Pick<RunStore, 'records'>,
  formatsOf: (checkpoint: string) => readonly Checkpoint['formats'][number][],
): Promise<readonly Checkpoint[]> {
  const records = await history.records({ kinds: ['checkpoint', 'evaluation', 'sample', 'rollback'] });
  const samples = new Map<string, NonNullable<Checkpoint['sample']>>();
  let checkpoints: Checkpoint[] = [];
  let validationLoss: number | null = null;
  for (const { atS, record } of records) {
    if (record.kind === 'evaluation') validationLoss = record.loss;
    if (record.kind === 'sample') samples.set(record.checkpoint, { prompt: record.prompt, text: record.text });
    if (record.kind === 'rollback') {
      checkpoints = checkpoints.filter(({ runStep }) => runStep <= record.toStep);
      validationLoss = null;
    }
    if (record.kind !== 'checkpoint') continue;
    const { checkpoint: id, runStep } = record;
    checkpoints.push({ id, atS, runStep, validationLoss, formats: [...formatsOf(id)], sample: null });
  }
  return checkpoints.toReversed().map((each) => ({ ...each, sample: samples.get(each.id) ?? null }));
}
