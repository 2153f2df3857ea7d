/**
 * Copies a run's history to an MLflow run. The server's own state tells what it lacks: the run is found by a tag, and
 * each metric continues after its last step. So a resumed run, also on another host, needs no local state.
 */
import { z } from 'zod';
import type { Outcome, Tracker } from './follower.ts';
import { countRollbacks, type Entry, keptScalars, latestSettings } from './history.ts';
import { type MlflowClient, MlflowError } from './mlflow-client.ts';

const RUN_TAG = 'heliotrope.run';
const ROLLBACKS_TAG = 'heliotrope.rollbacks';
/** The limits of `runs/log-batch`. */
const BATCH_SIZES = { metrics: 1_000, params: 100, tags: 100 } as const;
const STATUSES = { finished: 'FINISHED', interrupted: 'KILLED', failed: 'FAILED' } as const;

const pairs = z.array(z.object({ key: z.string(), value: z.string().default('') })).default([]);
const runSchema = z.object({
  info: z.object({ run_id: z.string(), status: z.string() }),
  data: z
    .object({
      /** The latest value of each metric. */
      metrics: z.array(z.object({ key: z.string(), step: z.coerce.number().default(0) })).default([]),
      params: pairs,
      tags: pairs,
    })
    .prefault({}),
});
type Run = z.output<typeof runSchema>;
const experimentSchema = z.object({ experiment_id: z.string() });
const ANY = z.object({});

interface OpenRun {
  readonly id: string;
  readonly rollbacks: number;
  /** The last step of each metric on the server. */
  readonly lastSteps: Map<string, number>;
}

export class MlflowTracker implements Tracker {
  readonly name: string;
  readonly #client: MlflowClient;
  readonly #run: { readonly name: string; readonly identity: string };
  /** Undefined after a failure, since the server may have stored a request that it did not answer. */
  #open: OpenRun | undefined;

  constructor(client: MlflowClient, run: { readonly name: string; readonly identity: string }) {
    this.name = `MLflow at ${client.url}`;
    this.#client = client;
    this.#run = run;
  }

  async sync(entries: readonly Entry[], outcome: Outcome | undefined, signal: AbortSignal): Promise<void> {
    const known = this.#open;
    this.#open = undefined;
    const run = known?.rollbacks === countRollbacks(entries) ? known : await this.#openRun(entries, signal);
    const metrics = keptScalars(entries).flatMap(({ step, atS, values }) =>
      Object.keys(values)
        .filter((key) => step > (run.lastSteps.get(key) ?? -1))
        .map((key) => ({ key, value: values[key], timestamp: Math.round(1000 * atS), step })),
    );
    await this.#log(run.id, 'metrics', metrics, signal);
    for (const { key, step } of metrics) run.lastSteps.set(key, step);
    if (outcome !== undefined) await this.#setStatus(run.id, STATUSES[outcome], signal);
    this.#open = run;
  }

  async #openRun(entries: readonly Entry[], signal: AbortSignal): Promise<OpenRun> {
    const [experiment, rollbacks] = [await this.#experimentId(signal), countRollbacks(entries)];
    const search = { experiment_ids: [experiment], filter: `tags.\`${RUN_TAG}\` = '${this.#run.identity}'` };
    const found = z.object({ runs: z.array(runSchema).default([]) });
    const { runs } = await this.#client.request('runs/search', search, found, signal);
    const isCurrent = ({ data }: Run): boolean =>
      data.tags.some(({ key, value }) => key === ROLLBACKS_TAG && value === String(rollbacks));
    // MLflow cannot delete metrics, so a rollback ends its run, and a new one gets the points that were kept.
    for (const { info } of runs.filter((run) => !isCurrent(run) && run.info.status === 'RUNNING'))
      await this.#setStatus(info.run_id, 'KILLED', signal);
    const { info, data } = runs.find(isCurrent) ?? (await this.#createRun(experiment, entries, signal));
    if (info.status !== 'RUNNING') await this.#setStatus(info.run_id, 'RUNNING', signal);
    const logged = new Map(data.params.map(({ key, value }) => [key, value]));
    const settings = Object.entries(latestSettings(entries) ?? {}).map(([key, value]) => ({ key, value }));
    const added = settings.filter(({ key }) => !logged.has(key));
    // A parameter cannot change, so the new value of a resumed run's setting becomes a tag.
    const changed = settings
      .map(({ key, value }) => ({ key: `resumed.${key}`, value, first: logged.get(key) ?? value }))
      .filter(({ key, value, first }) => value !== first || data.tags.some((tag) => tag.key === key))
      .map(({ key, value }) => ({ key, value }));
    await this.#log(info.run_id, 'params', added, signal);
    await this.#log(info.run_id, 'tags', changed, signal);
    return { id: info.run_id, rollbacks, lastSteps: new Map(data.metrics.map(({ key, step }) => [key, step])) };
  }

  async #createRun(experiment: string, entries: readonly Entry[], signal: AbortSignal): Promise<Run> {
    const { name, identity } = this.#run;
    const rollbacks = countRollbacks(entries);
    const tags = { ...this.#client.tags, [RUN_TAG]: identity, [ROLLBACKS_TAG]: String(rollbacks) };
    const created = {
      experiment_id: experiment,
      run_name: rollbacks === 0 ? name : `${name} (after rollback ${rollbacks})`,
      start_time: Math.round(1000 * entries[0]!.atS),
      tags: Object.entries(tags).map(([key, value]) => ({ key, value })),
    };
    return (await this.#client.request('runs/create', created, z.object({ run: runSchema }), signal)).run;
  }

  async #experimentId(signal: AbortSignal): Promise<string> {
    const { experiment } = this.#client;
    if ('id' in experiment) return experiment.id;
    const route = `experiments/get-by-name?experiment_name=${encodeURIComponent(experiment.name)}`;
    const find = async (): Promise<string> =>
      (await this.#client.request(route, undefined, z.object({ experiment: experimentSchema }), signal)).experiment
        .experiment_id;
    const create = async (): Promise<string> =>
      (await this.#client.request('experiments/create', experiment, experimentSchema, signal)).experiment_id;
    // Another run may create the experiment at the same time.
    return find().catch(after('RESOURCE_DOES_NOT_EXIST', create)).catch(after('RESOURCE_ALREADY_EXISTS', find));
  }

  async #log(id: string, kind: keyof typeof BATCH_SIZES, items: readonly object[], signal: AbortSignal): Promise<void> {
    for (let first = 0; first < items.length; first += BATCH_SIZES[kind]) {
      const batch = { run_id: id, [kind]: items.slice(first, first + BATCH_SIZES[kind]) };
      await this.#client.request('runs/log-batch', batch, ANY, signal);
    }
  }

  async #setStatus(id: string, status: string, signal: AbortSignal): Promise<void> {
    const end = status === 'RUNNING' ? {} : { end_time: Date.now() };
    await this.#client.request('runs/update', { run_id: id, status, ...end }, ANY, signal);
  }
}

const after =
  <T>(errorCode: string, next: () => Promise<T>) =>
  (error: unknown): Promise<T> => {
    if (error instanceof MlflowError && error.errorCode === errorCode) return next();
    throw error;
  };
