import type { Checkpoint } from '../../../api/schemas/history.ts';
import { isLanguage, needsPyTorch } from '../../../ml/models/model.ts';
import { HelioError } from '../../../util/errors.ts';
import type { RunRecord } from '../../core/events.ts';
import type { RunStore } from '../../store/run-store.ts';
import { sampleModel } from './sampler.ts';
import { type HeldModel, Snapshots, type SnapshotsOptions } from './snapshots.ts';

/** Lists a live run's checkpoints, exports them as model folders, and generates a text sample for each. */

type CheckpointRecord = RunRecord & { readonly kind: 'checkpoint' };

export interface CheckpointsOptions extends SnapshotsOptions {
  readonly store: Pick<RunStore, 'records' | 'checkpoints'>;
  readonly record: (record: RunRecord) => void;
}

/** Sampling loads the whole model, so a larger one is sampled only when the run ends. */
const MAX_SAMPLED_PARAMETERS = 100_000_000;
/** Sampling takes at most this share of the wall time. */
const SAMPLE_SHARE = 0.02;
/** About the time that Python takes to import `transformers`. It counts toward that share from the start. */
const PYTORCH_START_MS = 5_000;
/** About the time of the embedded engine's first sample. It counts from the start, unless somebody awaits the sample. */
const FIRST_SAMPLE_MS = 3_000;

export class Checkpoints {
  readonly #options: CheckpointsOptions;
  readonly #closed = new AbortController();
  readonly #snapshots: Snapshots;
  #validationLoss: number | null = null;
  #newest: (CheckpointRecord & Pick<Checkpoint, 'validationLoss'>) | undefined;
  #isSampling = false;
  #nextSampleMs = 0;
  /** The earliest time of a sample while nobody has listed the checkpoints; 0 once somebody has. */
  #unreadUntilMs = performance.now() + FIRST_SAMPLE_MS / SAMPLE_SHARE;

  constructor(options: CheckpointsOptions) {
    this.#options = options;
    this.#snapshots = new Snapshots(options);
    const { model } = options.prepared;
    if (model !== null && needsPyTorch(model)) this.#nextSampleMs = performance.now() + PYTORCH_START_MS / SAMPLE_SHARE;
  }

  /** Called with every record. Samples each completed checkpoint, within the time budget. */
  saw(record: RunRecord): void {
    if (record.kind === 'evaluation') this.#validationLoss = record.loss;
    if (record.kind === 'rollback') this.#validationLoss = null;
    if (record.kind !== 'checkpoint') return;
    this.#newest = { ...record, validationLoss: this.#validationLoss };
    this.#sampleIfDue(record);
  }

  #sampleIfDue(record: CheckpointRecord): void {
    if (this.#isSampling || performance.now() < Math.max(this.#nextSampleMs, this.#unreadUntilMs)) return;
    const { model, parameterCount } = this.#options.prepared;
    if (model === null || !isLanguage(model) || parameterCount > MAX_SAMPLED_PARAMETERS) return;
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
    const isFirstReader = this.#unreadUntilMs > 0;
    this.#unreadUntilMs = 0;
    if (isFirstReader && this.#newest !== undefined && !this.#closed.signal.aborted) this.#sampleIfDue(this.#newest);
    const stored = new Set((await store.checkpoints()).map(({ id }) => id));
    const { model } = prepared;
    const formats =
      model !== null && isLanguage(model) && !needsPyTorch(model) ? (['hf', 'gguf'] as const) : (['hf'] as const);
    return checkpointsIn(store, (id) => (stored.has(id) ? formats : []));
  }

  /** @throws HelioError HELIO-1005 if the checkpoint no longer exists, or as {@link Snapshots.hold} */
  model(id: string): Promise<HeldModel> {
    return this.#snapshots.hold(id, async () => {
      const { store } = this.#options;
      const listed = (await checkpointsIn(store, () => [])).find((each) => each.id === id);
      const found = (await store.checkpoints()).find((each) => each.id === id);
      // The record of the newest checkpoint may not have reached the store yet.
      const facts = listed ?? (this.#newest?.checkpoint === id ? this.#newest : undefined);
      if (found === undefined)
        throw new HelioError('HELIO-1005', `Checkpoint ${id} no longer exists.`, 'Choose a newer checkpoint.');
      return { blobs: found.blobs, facts };
    });
  }

  close(): Promise<void> {
    this.#closed.abort();
    return this.#snapshots.close();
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
  const losses = new Map<number, number>();
  let checkpoints: Checkpoint[] = [];
  let validatedStep = -1;
  for (const { atS, record } of records) {
    if (record.kind === 'evaluation') {
      validatedStep = record.runStep;
      losses.set(record.runStep, record.loss);
    }
    if (record.kind === 'sample') samples.set(record.checkpoint, { prompt: record.prompt, text: record.text });
    if (record.kind === 'rollback') {
      checkpoints = checkpoints.filter(({ runStep }) => runStep <= record.toStep);
      for (const step of losses.keys()) if (step > record.toStep) losses.delete(step);
      validatedStep = record.toStep;
    }
    if (record.kind !== 'checkpoint') continue;
    const { checkpoint: id, runStep } = record;
    const validationLoss = losses.get(validatedStep) ?? null;
    const validation = { validationLoss, ...(validationLoss !== null && { validatedStep }) };
    checkpoints.push({ id, atS, runStep, ...validation, formats: [...formatsOf(id)], sample: null });
  }
  return checkpoints.toReversed().map((each) => ({
    ...each,
    // The validation of a checkpoint's own step ends after the checkpoint is written.
    ...(losses.has(each.runStep) && { validationLoss: losses.get(each.runStep)!, validatedStep: each.runStep }),
    sample: samples.get(each.id) ?? null,
  }));
}
