/** Where a job's name stands for its ID: in its run, as a model, and on the machines that train it. */
import { existsSync } from 'node:fs';
import path from 'node:path';
import type { JobEmissions } from '../../api/schemas/emissions.ts';
import { nameIn } from '../../coordinator/run-folder/run-identity.ts';
import { readTitle, writeTitle } from '../../coordinator/run-folder/title-file.ts';
import type { JobTitles, LeaseView } from '../../market/server/schema.ts';
import { orUndefined } from '../../util/attempt.ts';
import type { JobRecord } from './job-record.ts';
import type { JobStore } from './job-store.ts';

type Leases = readonly Pick<LeaseView, 'run' | 'tenant'>[];

const STARTED_STAGES = ['queued', 'running', 'ending', 'ended'] as const;

/** Gives the job's run its title, if this host has the run. On a full disk, the run keeps showing its ID. */
export function titleRun(runs: string, { id, name }: JobRecord): void {
  const folder = path.join(runs, id);
  if (existsSync(folder) && readTitle(folder) !== name) orUndefined(() => writeTitle(folder, name));
}

/** Works on every host of a cluster. */
export class JobNames {
  readonly #store: JobStore;

  constructor(store: JobStore) {
    this.#store = store;
  }

  /** Runs of earlier versions have no title. */
  async titleRuns(runs: string): Promise<void> {
    for (const job of await this.#store.inStages(STARTED_STAGES)) titleRun(runs, job);
  }

  /** The IDs of the tenant's jobs that have this name and a model, newest first. */
  async modelsNamed(tenant: string, name: string): Promise<readonly string[]> {
    const jobs = await this.#store.inStages(STARTED_STAGES, tenant);
    return jobs.flatMap((job) => (job.name === name && job.progress.hasModel ? [job.id] : [])).reverse();
  }

  /** The job names that the provider of these leases may see. */
  async titlesFor(leases: Leases): Promise<JobTitles> {
    const titleOf = (job: JobRecord) => (job.sharesName === true && job.stage !== 'deleted' ? job.name : null);
    return Object.fromEntries((await this.#jobsOf(leases)).map(([run, job]) => [run, titleOf(job)]));
  }

  /** The figure that the jobs' tenants see, for the page of their provider. */
  async emissionsFor(leases: Leases): Promise<JobEmissions> {
    const jobs = await this.#jobsOf(leases);
    return Object.fromEntries(
      jobs.flatMap(([run, { progress }]) => (progress.emissions ? [[run, progress.emissions]] : [])),
    );
  }

  async #jobsOf(leases: Leases): Promise<readonly (readonly [run: string, job: JobRecord])[]> {
    const jobs: [string, JobRecord][] = [];
    for (const [run, own] of Map.groupBy(leases, (lease) => lease.run.id)) {
      const job = await this.#store.find(nameIn(run));
      // Any participant can order islands under any run's ID.
      if (job !== undefined && own.some(({ tenant }) => tenant === job.account)) jobs.push([run, job]);
    }
    return jobs;
  }
}
