import { type Agreement, meanCosine } from '../../exchange/outer/agreement.ts';
import type { RunRecord } from '../core/events.ts';
import { isHeld } from './database.ts';
import { Downsampler, type Points } from './downsample.ts';
import type { RunStore } from './run-store.ts';
import type { StoredRecord } from './series.ts';

/** Maximum buffered records. Beyond it, the oldest are dropped and counted. */
const MAX_WAITING = 20_000;
/** Rows per transaction, limited so that other writers are not delayed. */
const MAX_ROWS = 2_000;
const FLUSH_MS = 1_000;
const PRUNE_S = 60;
/** Run-level sampling takes at most this share of the time, so it is less frequent with very many islands. */
const SAMPLING_SHARE = 0.01;

/** Counts of data dropped while the store was unavailable or too slow. */
export interface DroppedTelemetry {
  readonly records: number;
  readonly buckets: number;
}

/**
 * Writes a run's records and metrics to its store once a second, in the background. Memory is bounded: during a long
 * outage, the newest records are kept and the loss is reported.
 */
export class Telemetry {
  readonly #store: Pick<RunStore, 'keep' | 'unfinishedSeries'>;
  readonly #nowS: () => number;
  readonly #onLost: (lost: DroppedTelemetry) => void;
  readonly #downsampler = new Downsampler();
  #records: StoredRecord[] = [];
  #lostRecords = 0;
  #prunedAtS = 0;
  #writing: Promise<void> = Promise.resolve();
  #isWriting = false;
  #sample: () => Points = () => ({});
  #nextSampleMs = 0;
  readonly #timer: NodeJS.Timeout;

  private constructor(
    store: Pick<RunStore, 'keep' | 'unfinishedSeries'>,
    nowS: () => number,
    onLost: (lost: DroppedTelemetry) => void,
  ) {
    this.#store = store;
    this.#nowS = nowS;
    this.#onLost = onLost;
    this.#timer = setInterval(() => this.#begin(), FLUSH_MS);
    this.#timer.unref();
  }

  /** @param nowS Unix time */
  static async begin(
    store: Pick<RunStore, 'keep' | 'unfinishedSeries'>,
    nowS: () => number,
    onLost: (lost: DroppedTelemetry) => void,
  ): Promise<Telemetry> {
    const telemetry = new Telemetry(store, nowS, onLost);
    telemetry.#downsampler.seed(await store.unfinishedSeries(nowS()));
    return telemetry;
  }

  /** @param values extra metrics for a progress record, such as byte counts */
  take(record: RunRecord, values: Readonly<Record<string, number>> = {}): void {
    const atS = this.#nowS();
    if (record.kind === 'progress') {
      this.#downsampler.add(record.island, { ...record.progress, ...values }, atS);
      return;
    }
    if (record.kind === 'merge')
      this.#downsampler.add('', { runStep: record.runStep, contributions: record.contributions.length }, atS);
    if (record.kind === 'agreement') this.#downsampler.add('', agreementPoints(record), atS);
    if (record.kind === 'evaluation') this.#downsampler.add('', { validationLoss: record.loss }, atS);
    this.#records.push({ atS, record });
    if (this.#records.length > MAX_WAITING) this.#lostRecords += this.#records.splice(0, MAX_WAITING / 10).length;
  }

  /** Samples run-level metrics from this function once a second. */
  watch(sample: () => Points): void {
    this.#sample = sample;
  }

  get waiting(): { readonly records: number; readonly buckets: number } {
    return { records: this.#records.length, buckets: this.#downsampler.waiting };
  }

  /** Flushes everything, including the open buckets. */
  async close(): Promise<void> {
    clearInterval(this.#timer);
    await this.#writing;
    this.#sampleNow();
    this.#downsampler.closeFinest();
    while (this.#records.length > 0 || this.#downsampler.waiting > 0) if (!(await this.#write())) return;
  }

  #sampleNow(): void {
    const beganMs = performance.now();
    const points = this.#sample();
    if (Object.keys(points).length > 0) this.#downsampler.addPoints('', points, this.#nowS());
    const endedMs = performance.now();
    this.#nextSampleMs = endedMs + (endedMs - beganMs) / SAMPLING_SHARE;
  }

  #begin(): void {
    if (performance.now() >= this.#nextSampleMs) this.#sampleNow();
    if (this.#isWriting) return;
    this.#isWriting = true;
    this.#writing = this.#write().then(() => {
      this.#isWriting = false;
    });
  }

  /** @returns whether the write succeeded. The store throws the error itself on its next write. */
  async #write(): Promise<boolean> {
    const nowS = this.#nowS();
    this.#downsampler.tick(nowS);
    const lost = { records: this.#lostRecords, buckets: this.#downsampler.takeLost() };
    this.#lostRecords = 0;
    if (lost.records + lost.buckets > 0) this.#onLost(lost);
    const records = this.#records.splice(0, MAX_ROWS);
    const buckets = this.#downsampler.take(MAX_ROWS);
    // The absolute value covers a clock that was set back.
    const isPruning = Math.abs(nowS - this.#prunedAtS) >= PRUNE_S;
    if (records.length + buckets.length === 0 && !isPruning) return true;
    if (isPruning) this.#prunedAtS = nowS;
    try {
      await this.#store.keep({ records, buckets, ...(isPruning ? { pruneAtS: nowS } : {}) });
      return true;
    } catch (error) {
      // If another host has taken over the run, it records the metrics now, so none are reported as lost.
      if (!isHeld(error)) this.#onLost({ records: records.length, buckets: buckets.length });
      return false;
    }
  }
}

/** The run-level metrics of an agreement record, without unknown values. */
export function agreementPoints(agreement: Agreement): Readonly<Record<string, number>> {
  const { correlation, outerStep } = agreement;
  const known = { agreement: meanCosine(agreement), correlation, outerStep };
  return Object.fromEntries(Object.entries(known).filter((entry): entry is [string, number] => entry[1] !== null));
}
