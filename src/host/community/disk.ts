import { existsSync } from 'node:fs';
import path from 'node:path';
import type { DiskReport } from '../../api/schemas/operations.ts';
import { fillReserve } from '../../util/disk-reserve.ts';
import { type DiskSpace, diskSpaceOf, folderBytes } from '../../util/disk-space.ts';
import { HelioError } from '../../util/errors.ts';
import { bytes } from '../../util/format.ts';
import { Ticker } from './background.ts';
import type { JobRecord, JobStage } from './job-record.ts';
import type { JobStore } from './job-store.ts';
import { needsOf, type TenantWithResults } from './resource-quotas.ts';
import { removeAbandonedSnapshots } from './snapshot.ts';
import type { Tenant, Tenants } from './tenants.ts';

interface DiskOptions {
  readonly runs: string;
  /** The community's folder. */
  readonly folder: string;
  readonly store: JobStore;
  readonly tenants: Tenants;
  readonly say: (sentence: string) => void;
}

const POLL_MS = 2_000;
const RECENT_MS = 300_000;
const AFTER_TRAINING: readonly JobStage[] = ['ending', 'ended', 'deleting'];
const MAX_REMEMBERED_JOBS = 100_000;

const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);

/** Watches the disk of the runs folder, keeps its reserve filled, and measures what each tenant stores. */
export class Disk {
  readonly #options: DiskOptions;
  readonly #ticker: Ticker;
  /** An ended job's folder is measured once. An extension changes the key. */
  readonly #endedBytes = new Map<string, number>();
  #recent: { readonly report: DiskReport; readonly atMs: number } | undefined;
  #state: DiskSpace['state'] = 'ok';

  constructor(options: DiskOptions) {
    this.#options = options;
    this.#ticker = new Ticker(
      POLL_MS,
      () => this.maintain(),
      (error) => options.say(`Could not check the disk of ${options.runs}: ${error}`),
    );
  }

  /** At most two seconds old. */
  get state(): DiskSpace['state'] {
    return this.#state;
  }

  async maintain(): Promise<void> {
    await removeAbandonedSnapshots(this.#options.runs);
    const space = await this.measure();
    if (space.state !== 'full') await fillReserve(this.#options.runs, space);
  }

  /** @throws HelioError HELIO-3002 while the disk is full, so that new work does not use up the reserve */
  async requireSpace(): Promise<void> {
    if ((await this.measure()).state === 'full')
      throw new HelioError('HELIO-3002', `The disk of ${this.#options.runs} is full.`, 'Free some space.');
  }

  async report(): Promise<DiskReport> {
    const { folder, tenants } = this.#options;
    const all: DiskReport['tenants'] = [];
    for (const { id, name, displayName = name } of await tenants.all()) {
      const uploadBytes = await folderBytes(path.join(folder, 'uploads', id));
      all.push({ id, name, displayName, uploadBytes, resultBytes: await this.resultBytesOf(id) });
    }
    return {
      ...(await this.measure()),
      uploadBytes: sum(all.map(({ uploadBytes }) => uploadBytes)),
      resultBytes: sum(all.map(({ resultBytes }) => resultBytes)),
      cacheBytes: await folderBytes(path.join(folder, 'downloads'), path.join(folder, 'huggingface')),
      tenants: all.sort((a, b) => b.uploadBytes + b.resultBytes - a.uploadBytes - a.resultBytes),
    };
  }

  /** A report lists every file, which is too much work for each scrape of the metrics. */
  async recentReport(): Promise<DiskReport> {
    if (this.#recent === undefined || performance.now() > this.#recent.atMs + RECENT_MS)
      this.#recent = { report: await this.report(), atMs: performance.now() };
    return this.#recent.report;
  }

  /** The size of the folders of a tenant's jobs. */
  async resultBytesOf(
    tenant: string,
    stages: readonly JobStage[] = ['queued', 'running', ...AFTER_TRAINING],
  ): Promise<number> {
    const jobs = await this.#options.store.inStages(stages, tenant);
    return sum(await Promise.all(jobs.map((job) => this.#bytesOf(job))));
  }

  /** Adds their stored results to the tenants that have one of `jobs` in the queue. */
  withResults(tenants: readonly Tenant[], jobs: readonly JobRecord[]): Promise<readonly TenantWithResults[]> {
    const queued = Map.groupBy(
      jobs.filter(({ stage }) => stage === 'queued'),
      ({ tenant }) => tenant,
    );
    return Promise.all(
      tenants.map(async (tenant) => {
        if (!queued.has(tenant.id)) return tenant;
        // An extended job is queued again, and still has its results.
        const extended = queued.get(tenant.id)!.filter(({ startedAtS }) => startedAtS !== null);
        const stored = [...(await this.#options.store.inStages(AFTER_TRAINING, tenant.id)), ...extended];
        const sizes = await Promise.all(stored.map(async (job) => [job.id, await this.#bytesOf(job)] as const));
        return { ...tenant, storedBytes: new Map(sizes) };
      }),
    );
  }

  close(): Promise<void> {
    return this.#ticker.stop();
  }

  async #bytesOf(job: JobRecord): Promise<number> {
    if (job.startedAtS === null) return 0;
    const key = `${job.id} ${job.endedAtS}`;
    const known = this.#endedBytes.get(key);
    if (known !== undefined) return known;
    const folder = path.join(this.#options.runs, job.id);
    // Another host has the run.
    if (!existsSync(folder)) return job.progress.hasModel ? needsOf(job).resultBytes : 0;
    const measured = await folderBytes(folder);
    if (this.#endedBytes.size >= MAX_REMEMBERED_JOBS) this.#endedBytes.clear();
    if (job.stage === 'ended') this.#endedBytes.set(key, measured);
    return measured;
  }

  async measure(): Promise<DiskSpace> {
    const { runs, say } = this.#options;
    const space = await diskSpaceOf(runs);
    const isFull = space.state === 'full';
    if (isFull !== (this.#state === 'full'))
      say(
        isFull
          ? `The disk of ${runs} is full: ${bytes(space.freeBytes)} are free. No job starts until you free some space.`
          : `The disk of ${runs} has space again.`,
      );
    this.#state = space.state;
    return space;
  }
}
