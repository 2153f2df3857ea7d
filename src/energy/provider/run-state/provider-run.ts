import type { Receipt } from '../../../exchange/protocol/receipts.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { BaseCache, baseCacheFolder } from '../../../island/node/storage/base-cache.ts';
import { orUndefined } from '../../../util/attempt.ts';
import { HelioError } from '../../../util/errors.ts';
import { bytes } from '../../../util/format.ts';
import { siteFolder, stateFolder } from '../../../util/state-folder.ts';
import type { Site } from '../../site/site-schema.ts';
import { DiskQuota, diskNeedOf } from './disk-quota.ts';
import { markProviderFolders } from './run-folders.ts';
import { purposeOf, type RunRecord, readRunHistory, runNameOf, saveRunRecord } from './run-history.ts';

export interface ProviderRunOptions {
  readonly site: Site;
  /** HOST:PORT, and the run's name if the link has it. */
  readonly host: string;
  readonly name: string | undefined;
  /** The size of the data cache that the island would use without a quota. */
  readonly cacheBytes: number;
  /** The island's folder for a run. */
  readonly folderOf: (run: string) => string;
  readonly environment: NodeJS.ProcessEnv;
  readonly say: (sentence: string) => void;
}

export const DATA_CACHE_SHARE = 0.1;
const TRIM_MS = 600_000;
const SAVE_MS = 60_000;

/** One run on a provider's machine: keeps it within the disk quota, records it in the history, and cleans up after it. */
export class ProviderRun {
  readonly cacheBytes: number;
  readonly baseCache: BaseCache;
  readonly #options: ProviderRunOptions;
  readonly #quota: DiskQuota;
  readonly #maxBytes: number;
  #need = { baseBytes: 0, stateBytes: 0 };
  #folder: string | undefined;
  #record: RunRecord | undefined;
  #timer: NodeJS.Timeout | undefined;
  #savedMs = 0;

  constructor(options: ProviderRunOptions) {
    const state = stateFolder(options.environment);
    this.#options = options;
    this.#quota = new DiskQuota(state, options.site.name);
    this.#maxBytes = 1e9 * options.site.machine.diskGB;
    this.cacheBytes = Math.min(options.cacheBytes, DATA_CACHE_SHARE * this.#maxBytes);
    const makeRoom = (baseBytes: number): void => {
      // The review only estimates the form in which the base is stored.
      this.#requireQuota(baseBytes);
      this.#trim(baseBytes + this.#need.stateBytes + this.cacheBytes, false);
    };
    this.baseCache = new BaseCache(baseCacheFolder(state), makeRoom, true);
  }

  /** Call before the model is downloaded. @throws HelioError HELIO-3002 if the run cannot fit in the quota */
  review(job: Job): void {
    this.#need = diskNeedOf(job);
    const known = this.#earlierRecord();
    this.#folder ??= known && this.#options.folderOf(known.run);
    this.#requireQuota(this.#need.baseBytes);
  }

  #requireQuota(baseBytes: number): void {
    const needBytes = baseBytes + this.#need.stateBytes + this.cacheBytes;
    if (needBytes <= this.#maxBytes) return;
    throw new HelioError(
      'HELIO-3002',
      `This run needs up to ${bytes(needBytes)} of disk space, but this machine allows ${bytes(this.#maxBytes)}.`,
      "Raise the disk limit on the provider's page, or machine.diskGB in site.yaml.",
    );
  }

  /** Call when the model has arrived. */
  begin(run: string, job: Job): void {
    [this.#need, this.#folder] = [diskNeedOf(job), this.#options.folderOf(run)];
    const { host, site, environment } = this.#options;
    markProviderFolders(stateFolder(environment), site.name, this.#folder);
    const known = readRunHistory(siteFolder(environment)).find((each) => each.run === run);
    const { startedMs = Date.now(), updates = 0, steps = 0 } = known ?? {};
    const about = { run, host, purpose: purposeOf(job), totalSteps: job.stop.steps };
    this.#save({ ...about, startedMs, lastMs: Date.now(), updates, steps, ending: null });
    const trim = (): void => this.#trim(this.#need.stateBytes + this.cacheBytes, this.#need.baseBytes > 0);
    trim();
    clearInterval(this.#timer);
    this.#timer = setInterval(trim, TRIM_MS).unref();
  }

  merged({ fragment, steps }: Receipt): void {
    const record = this.#record;
    if (record === undefined) return;
    // The receipts of all fragments cover the same steps.
    this.#record = { ...record, updates: record.updates + 1, steps: record.steps + (fragment === 0 ? steps : 0) };
    if (Math.abs(Date.now() - this.#savedMs) >= SAVE_MS) this.#save(this.#record);
  }

  /** @param outcome the island's ending, or its error */
  end(outcome: unknown): void {
    clearInterval(this.#timer);
    // A run often ends while the island sleeps or is switched off, and the host then refuses it.
    const hasMissedEnd = outcome instanceof HelioError && outcome.subcode === 'run-ended';
    const record = this.#record ?? (hasMissedEnd ? this.#earlierRecord() : undefined);
    if (record === undefined) return;
    const ending = hasMissedEnd || outcome === 'finished' ? 'finished' : outcome === 'interrupted' ? 'left' : 'failed';
    this.#save({ ...record, ending });
    if (ending !== 'finished') return;
    const freedBytes =
      this.#quota.cleanRun(this.#options.folderOf(record.run), !hasMissedEnd) +
      this.#quota.cleanRunUnderAllNames(record.run);
    if (freedBytes > 0) this.#options.say(`deleted the run's checkpoints and cached data (${bytes(freedBytes)})`);
  }

  #earlierRecord(): RunRecord | undefined {
    const { host, name, environment } = this.#options;
    return readRunHistory(siteFolder(environment)).find(
      (each) => each.host === host && (name === undefined || runNameOf(each.run) === name),
    );
  }

  #trim(reserveBytes: number, keepsBase: boolean): void {
    const keep = { folder: this.#folder, base: keepsBase };
    orUndefined(() => this.baseCache.removePrivate());
    const freedBytes = this.#quota.trim(this.#maxBytes - reserveBytes, keep, Date.now());
    if (freedBytes > 0) this.#options.say(`deleted ${bytes(freedBytes)} that earlier runs had left`);
  }

  /** The history is not worth stopping for. */
  #save(record: RunRecord): void {
    this.#savedMs = Date.now();
    this.#record = { ...record, lastMs: this.#savedMs };
    orUndefined(() => saveRunRecord(siteFolder(this.#options.environment), this.#record!, this.#options.say));
  }
}
