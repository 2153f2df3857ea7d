import type { JobEvent, JobEvents } from '../../api/schemas/community.ts';
import type { Row } from '../../coordinator/store/database.ts';
import { MAX_TRIALS } from '../../exchange/protocol/run-file/sweep.ts';
import { HelioError } from '../../util/errors.ts';
import { sanitized } from '../../util/terminal-text.ts';
import type { SqlQuery } from '../failover/tables.ts';
import { type JobRecord, type JobStage, trialIdOf } from './job-record.ts';

const MAX_EVENTS = 5_000;
const MAX_MESSAGE_CHARS = 2_000;
const VISIBLE = "stage NOT IN ('deleting', 'deleted')";

export type LogLevel = JobEvent['level'] | 'detail';

const jobIn = ({ data }: Row): JobRecord => JSON.parse(String(data));

/** When the primary host must look at a job that does not run. */
const dueOf = ({ stage, deadlineS, settleAtS }: JobRecord): number | null =>
  stage === 'queued' ? Math.ceil(deadlineS) : stage === 'ended' || stage === 'deleted' ? settleAtS : null;

export const noSuchJobError = (id: string): HelioError =>
  new HelioError('HELIO-1005', `There is no job ${id}.`, 'Check the ID against the list of your jobs.');

/** Jobs, their run files and their logs in the database. */
export class JobStore {
  readonly #ask: SqlQuery;

  constructor(ask: SqlQuery) {
    this.#ask = ask;
  }

  add(job: JobRecord, file: string, requestKey: string | null): Promise<void> {
    return this.addAll([{ job, file, requestKey }]);
  }

  /** Adds all jobs or none. */
  async addAll(jobs: readonly { job: JobRecord; file: string; requestKey: string | null }[]): Promise<void> {
    const rows = jobs.map(({ job, file, requestKey }) => [
      job.id,
      job.tenant,
      requestKey,
      job.createdMs,
      job.stage,
      0,
      JSON.stringify(job),
      file,
    ]);
    const places = rows.map((row, r) => `(${row.map((_, c) => `$${r * row.length + c + 1}`).join(', ')})`);
    await this.#ask(
      `INSERT INTO helio_jobs (id, tenant, request_key, created_ms, stage, version, data, file) VALUES ${places.join(', ')}`,
      rows.flat(),
    );
  }

  async find(id: string): Promise<JobRecord | undefined> {
    return (await this.#ask('SELECT data FROM helio_jobs WHERE id = $1', [id])).map(jobIn)[0];
  }

  async withKey(tenant: string, requestKey: string): Promise<JobRecord | undefined> {
    const sql = `SELECT data FROM helio_jobs WHERE tenant = $1 AND request_key = $2 AND ${VISIBLE}`;
    return (await this.#ask(sql, [tenant, requestKey])).map(jobIn)[0];
  }

  async fileOf(id: string): Promise<string> {
    const [row] = await this.#ask('SELECT file FROM helio_jobs WHERE id = $1', [id]);
    if (row === undefined) throw noSuchJobError(id);
    return String(row.file);
  }

  /** Oldest first. */
  async inStages(stages: readonly JobStage[], tenant?: string): Promise<readonly JobRecord[]> {
    const places = stages.map((_, i) => `$${i + 1}`).join(', ');
    const ofTenant = tenant === undefined ? '' : `AND tenant = $${stages.length + 1}`;
    const sql = `SELECT data FROM helio_jobs WHERE stage IN (${places}) ${ofTenant} ORDER BY created_ms`;
    return (await this.#ask(sql, tenant === undefined ? stages : [...stages, tenant])).map(jobIn);
  }

  async due(nowS: number): Promise<readonly JobRecord[]> {
    return (await this.#ask('SELECT data FROM helio_jobs WHERE due_s <= $1', [Math.floor(nowS)])).map(jobIn);
  }

  /** Newest first. @param tenant null for the jobs of all tenants */
  async page(tenant: string | null, after: JobRecord | undefined, limit: number): Promise<readonly JobRecord[]> {
    const values = [after?.createdMs ?? Number.MAX_SAFE_INTEGER, after?.id ?? '', limit];
    const rows = await this.#ask(
      `SELECT data FROM helio_jobs WHERE ${VISIBLE} AND (created_ms, id) < ($1, $2) ${tenant === null ? '' : 'AND tenant = $4'}
        ORDER BY created_ms DESC, id DESC LIMIT $3`,
      tenant === null ? values : [...values, tenant],
    );
    return rows.map(jobIn);
  }

  /** The trials of a sweep, in order. @param tenant null for a sweep of any tenant */
  async trialsOf(sweep: string, tenant: string | null = null): Promise<readonly JobRecord[]> {
    const range = [trialIdOf(sweep, 0), trialIdOf(sweep, MAX_TRIALS)];
    const rows = await this.#ask(
      `SELECT data FROM helio_jobs WHERE id >= $1 AND id < $2 AND ${VISIBLE} ${tenant === null ? '' : 'AND tenant = $3'} ORDER BY created_ms`,
      tenant === null ? range : [...range, tenant],
    );
    return rows.map(jobIn).filter(({ trial }) => trial?.sweep === sweep);
  }

  /** The IDs of the sweeps before that of the trial `after`, newest first. @param tenant null for all tenants */
  async sweeps(tenant: string | null, after: JobRecord | undefined, limit: number): Promise<readonly string[]> {
    const rows = await this.#ask(
      `SELECT MIN(id) AS id FROM helio_jobs WHERE ${VISIBLE} AND data LIKE '%"trial":{"sweep":%' ${tenant === null ? '' : 'AND tenant = $4'}
        GROUP BY SUBSTR(id, 1, LENGTH(id) - 2) HAVING (MIN(created_ms), MIN(id)) < ($1, $2) ORDER BY MIN(created_ms) DESC, MIN(id) DESC LIMIT $3`,
      [after?.createdMs ?? Number.MAX_SAFE_INTEGER, after?.id ?? '', limit, ...(tenant === null ? [] : [tenant])],
    );
    return rows.map(({ id }) => String(id).replace('job', 'sweep').slice(0, -2));
  }

  async count(tenant: string): Promise<number> {
    const [row] = await this.#ask(`SELECT COUNT(*) AS jobs FROM helio_jobs WHERE tenant = $1 AND ${VISIBLE}`, [tenant]);
    return Number(row!.jobs);
  }

  /**
   * Changes a job atomically. `change` is called again if another writer was faster.
   * @param change returns undefined to leave the job as it is
   */
  async update(id: string, change: (job: JobRecord) => Partial<JobRecord> | undefined): Promise<JobRecord> {
    for (;;) {
      const [row] = await this.#ask('SELECT version, data FROM helio_jobs WHERE id = $1', [id]);
      if (row === undefined) throw noSuchJobError(id);
      const before = jobIn(row);
      const after = { ...before, ...change(before) };
      const data = JSON.stringify(after);
      if (data === row.data) return before;
      const written = await this.#ask(
        'UPDATE helio_jobs SET version = version + 1, stage = $3, due_s = $4, data = $5 WHERE id = $1 AND version = $2 RETURNING id',
        [id, Number(row.version), after.stage, dueOf(after), data],
      );
      if (written.length > 0) return after;
    }
  }

  /** Deletes what the tenant wrote. The row remains until the job's account is settled. */
  async erase(id: string): Promise<void> {
    await this.#ask('DELETE FROM helio_job_events WHERE job = $1', [id]);
    await this.#ask("UPDATE helio_jobs SET file = '', request_key = NULL WHERE id = $1", [id]);
    await this.update(id, ({ settleAtS }) => ({
      stage: 'deleted',
      name: '',
      metadata: {},
      from: null,
      trial: undefined,
      plan: null,
      outcome: null,
      settleAtS: settleAtS ?? 0,
    }));
  }

  async purge(id: string): Promise<void> {
    await this.#ask('DELETE FROM helio_job_events WHERE job = $1', [id]);
    await this.#ask('DELETE FROM helio_jobs WHERE id = $1', [id]);
  }

  /** @param level `detail` for the market and the protocol. All other entries speak of the job and of machines. */
  async log(id: string, level: LogLevel, text: string, metrics?: JobEvent['metrics']): Promise<void> {
    const message = sanitized(text).slice(0, MAX_MESSAGE_CHARS);
    const kind = level === 'detail' ? { level: 'info', isDetail: true } : { level };
    const event = JSON.stringify({ atS: Date.now() / 1000, ...kind, message, metrics });
    // Two hosts may choose the same number.
    for (;;) {
      const [row] = await this.#ask(
        `INSERT INTO helio_job_events (job, number, event) SELECT CAST($1 AS TEXT), COALESCE(MAX(number), 0) + 1, CAST($2 AS TEXT)
          FROM helio_job_events WHERE job = $1 ON CONFLICT DO NOTHING RETURNING number`,
        [id, event],
      );
      if (row === undefined) continue;
      const oldest = Number(row.number) - MAX_EVENTS;
      if (oldest > 0) await this.#ask('DELETE FROM helio_job_events WHERE job = $1 AND number <= $2', [id, oldest]);
      return;
    }
  }

  /** The validations by ascending step. If a step was validated again after a restart, its last result counts. */
  async validations(id: string): Promise<NonNullable<JobEvent['metrics']>[]> {
    const sql = `SELECT event FROM helio_job_events WHERE job = $1 AND event LIKE '%"metrics":%' ORDER BY number`;
    const all = (await this.#ask(sql, [id])).flatMap(
      ({ event }) => (JSON.parse(String(event)) as JobEvent).metrics ?? [],
    );
    return [...new Map(all.map((metrics) => [metrics.step, metrics])).values()].sort((a, b) => a.step - b.step);
  }

  async events(id: string, after: number, limit: number): Promise<JobEvents> {
    const sql = 'SELECT number, event FROM helio_job_events WHERE job = $1 AND number > $2 ORDER BY number LIMIT $3';
    const rows = await this.#ask(sql, [id, after, limit + 1]);
    const events = rows.map(
      ({ number, event }): JobEvent => ({ number: Number(number), ...JSON.parse(String(event)) }),
    );
    return { events: events.slice(0, limit), hasMore: events.length > limit };
  }
}
