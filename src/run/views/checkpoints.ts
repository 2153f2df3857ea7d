import { mkdtempSync, rmSync } from 'node:fs';
import path from 'node:path';
import type { RunRecord } from '../../coordinator/events.ts';
import type { BlobStore } from '../../coordinator/store/blobs.ts';
import type { RunStore } from '../../coordinator/store/run-store.ts';
import { isLanguage } from '../../ml/models/model.ts';
import type { Checkpoint } from '../../report/api-schema.ts';
import { HelioError } from '../../util/errors.ts';
import { writeCheckpointModel } from '../checkpoints/checkpoint-model.ts';
import { sampleModel } from '../checkpoints/sampler.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';

/** What a run saves of its model while it trains: listed, as files of other programs, and read to by a sample of what it writes. */

type CheckpointRecord = RunRecord & { readonly kind: 'checkpoint' };

export interface CheckpointsOptions {
  readonly folder: string;
  readonly prepared: PreparedRun;
  readonly store: Pick<RunStore, 'records' | 'checkpoints'>;
  readonly blobs: BlobStore;
  readonly record: (record: RunRecord) => void;
}

/** Writing a model holds this process up by about a second for each gigabyte: larger ones are written at the run's end alone. */
const MOST_PARAMETERS = 100_000_000;
/** Samples take at most this share of the time. */
const SAMPLE_SHARE = 0.05;

export class Checkpoints {
  readonly #options: CheckpointsOptions;
  readonly #closed = new AbortController();
  #isSampling = false;
  #nextSampleMs = 0;

  constructor(options: CheckpointsOptions) {
    this.#options = options;
  }

  /** Told everything that happens: a checkpoint that is complete is sampled, where the last one was not a moment ago. */
  saw(record: RunRecord): void {
    if (record.kind !== 'checkpoint' || this.#isSampling || performance.now() < this.#nextSampleMs) return;
    const { model, parameterCount } = this.#options.prepared;
    if (model === null || !isLanguage(model) || parameterCount > MOST_PARAMETERS) return;
    const beganMs = performance.now();
    this.#isSampling = true;
    // A sample is not worth a run: what fails is left out.
    void this.#sample(record)
      .catch(() => {})
      .finally(() => {
        this.#isSampling = false;
        this.#nextSampleMs = performance.now() + (performance.now() - beganMs) / SAMPLE_SHARE;
      });
  }

  async list(): Promise<readonly Checkpoint[]> {
    const { store, prepared } = this.#options;
    const there = new Set((await store.checkpoints()).map(({ id }) => id));
    const isSmall = prepared.parameterCount <= MOST_PARAMETERS;
    const { model } = prepared;
    const formats = model !== null && isLanguage(model) ? (['hf', 'gguf'] as const) : (['hf'] as const);
    return checkpointsIn(store, (id) => (isSmall && there.has(id) ? formats : []));
  }

  /** @throws HelioError HELIO-1005 when it is not there any more, or too large */
  async model(id: string): Promise<{ readonly folder: string; release(): void }> {
    const { store, blobs, prepared } = this.#options;
    const found = (await store.checkpoints()).find((each) => each.id === id);
    if (found === undefined || prepared.parameterCount > MOST_PARAMETERS)
      throw new HelioError(
        'HELIO-1005',
        found === undefined
          ? `There is no checkpoint ${id} any more.`
          : `A model of ${prepared.parameterCount} parameters is written at the run's end alone.`,
        found === undefined ? 'Take a newer one.' : 'Wait for its end, or stop it.',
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

/** What a run's records say of its checkpoints, the newest first. */
export async function checkpointsIn(
  history: Pick<RunStore, 'records'>,
  formatsOf: (checkpoint: string) => readonly Checkpoint['formats'][number][],
): Promise<readonly Checkpoint[]> {
  const records = await history.records({ kinds: ['checkpoint', 'evaluation', 'sample'] });
  const samples = new Map<string, NonNullable<Checkpoint['sample']>>();
  const checkpoints: Checkpoint[] = [];
  let validationLoss: number | null = null;
  for (const { atS, record } of records) {
    if (record.kind === 'evaluation') validationLoss = record.loss;
    if (record.kind === 'sample') samples.set(record.checkpoint, { prompt: record.prompt, text: record.text });
    if (record.kind !== 'checkpoint') continue;
    const { checkpoint: id, runStep } = record;
    checkpoints.push({ id, atS, runStep, validationLoss, formats: [...formatsOf(id)], sample: null });
  }
  return checkpoints.toReversed().map((each) => ({ ...each, sample: samples.get(each.id) ?? null }));
}
