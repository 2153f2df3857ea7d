import { MergedSteps } from '../../../api/schemas/progress.ts';
import type { Traffic } from '../../../exchange/net/traffic-counter.ts';
import { LogFile } from '../../../util/log-file.ts';
import { json } from '../../../util/terminal-text.ts';
import { runTotals, type Totals } from '../../api/run-totals.ts';
import type { RunRecord } from '../../core/events.ts';
import { describeRecord } from '../../report/describe-record.ts';
import type { LiveRecord } from '../../report/records.ts';
import { streamMetrics } from '../../run-folder/metrics-file.ts';
import type { RunStore } from '../../store/run-store.ts';
import { Telemetry } from '../../store/telemetry.ts';

/** Size at which metrics.jsonl and events.log are rotated. At most three files of each are kept. */
const METRICS_BYTES = 64 * 2 ** 20;
const EVENTS_BYTES = 16 * 2 ** 20;
/** Minimum interval between an island's progress lines, once metrics.jsonl has been rotated. */
const DOWNSAMPLE_S = 60;

export interface JournalOptions {
  readonly folder: string;
  readonly store: Pick<RunStore, 'keep' | 'unfinishedSeries'>;
  /** Records from recovery, including committed merges that a killed coordinator may not have logged. */
  readonly records: readonly RunRecord[];
  readonly emit: (record: LiveRecord) => void;
  readonly say: (sentence: string) => void;
  /** Unix time in seconds. */
  readonly nowS: () => number;
  readonly metricsBytes?: number;
}

/** Sends every record of a run to the store, to the log files (metrics.jsonl, events.log) and to live listeners. */
export class Journal {
  readonly #options: JournalOptions;
  readonly #telemetry: Telemetry;
  readonly #metrics: LogFile;
  readonly #merged = new MergedSteps();
  readonly #events: LogFile;
  readonly #startMs = performance.now();
  /** When each island's progress was last logged, for downsampling a long run. */
  readonly #progressLoggedS = new Map<string, number>();
  #validationFailure: string | undefined;

  private constructor(options: JournalOptions, telemetry: Telemetry) {
    const { folder, say, metricsBytes = METRICS_BYTES } = options;
    this.#options = options;
    this.#telemetry = telemetry;
    this.#metrics = new LogFile(folder, 'metrics.jsonl', metricsBytes, say);
    this.#events = new LogFile(folder, 'events.log', EVENTS_BYTES, say);
  }

  static async begin(options: JournalOptions): Promise<Journal> {
    const { folder, store, records, say, nowS } = options;
    const telemetry = await Telemetry.begin(store, nowS, ({ records, buckets }) =>
      say(
        `${records} records and ${buckets} time-series rows were dropped because the store is unavailable or too slow. The run continues.`,
      ),
    );
    const journal = new Journal(options, telemetry);
    const known = await writtenMerges(folder, records);
    for (const record of records) {
      if (record.kind === 'merge' && known.has(keyOf(record))) continue;
      telemetry.take(record);
      journal.#write({ ...record, atS: 0 });
      if (record.kind === 'took-records') say(describeRecord({ ...record, atS: 0 })!);
    }
    await journal.flush();
    return journal;
  }

  record(record: RunRecord, trafficOf: (island: string) => Traffic): void {
    // Log a repeated validation failure only once, until a validation succeeds.
    if (record.kind === 'evaluation-given-up' && record.reason === this.#validationFailure) return;
    if (record.kind === 'evaluation-given-up') this.#validationFailure = record.reason;
    if (record.kind === 'evaluation') this.#validationFailure = undefined;
    const traffic = 'island' in record ? trafficOf(record.island) : undefined;
    // Log records count traffic from the island's side, so swap the coordinator's directions.
    const bytes = traffic === undefined ? {} : { sentBytes: traffic.receivedBytes, receivedBytes: traffic.sentBytes };
    const live: LiveRecord = { ...record, atS: Math.round(performance.now() - this.#startMs) / 1000, ...bytes };
    this.#telemetry.take(record, bytes);
    this.#write(live);
    this.#options.emit(live);
  }

  /** Also samples the run's totals once a second. */
  watch(sample: () => Totals): void {
    this.#telemetry.watch(() => runTotals(sample()));
  }

  /** Resolves when all records so far are written to the log files. */
  async flush(): Promise<void> {
    await Promise.all([this.#metrics.flush(), this.#events.flush()]);
  }

  async close(): Promise<void> {
    await this.flush();
    await this.#telemetry.close();
  }

  #write(record: LiveRecord): void {
    if (this.#shouldLog(record)) this.#metrics.append(json(record));
    this.#merged.observe(record);
    const sentence = describeRecord(record, this.#merged.at);
    if (sentence !== undefined)
      this.#events.append(`${new Date(1000 * this.#options.nowS()).toISOString()} ${sentence}`);
  }

  #shouldLog(record: LiveRecord): boolean {
    if (record.kind !== 'progress' || !this.#metrics.isLong) return true;
    const last = this.#progressLoggedS.get(record.island);
    if (last !== undefined && record.atS - last < DOWNSAMPLE_S) return false;
    this.#progressLoggedS.set(record.island, record.atS);
    return true;
  }
}

const keyOf = ({ fragment, version }: { readonly fragment: number; readonly version: number }): string =>
  `${fragment}:${version}`;

/** The keys of the merges in `records` that are already logged in metrics.jsonl. */
async function writtenMerges(folder: string, records: readonly RunRecord[]): Promise<ReadonlySet<string>> {
  const wanted = new Set(records.flatMap((record) => (record.kind === 'merge' ? [keyOf(record)] : [])));
  const found = new Set<string>();
  if (wanted.size === 0) return found;
  for await (const record of streamMetrics(folder, ['merge']))
    if (record.kind === 'merge' && wanted.has(keyOf(record))) found.add(keyOf(record));
  return found;
}
