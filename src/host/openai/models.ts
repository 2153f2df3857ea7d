/** The models that a host offers to OpenAI's clients: a tenant's jobs on a community server, and otherwise its runs. */
import { statSync } from 'node:fs';
import path from 'node:path';
import type { HostedJob } from '../../api/schemas/community.ts';
import { listRuns } from '../../coordinator/run-folder/run-folder.ts';
import { HelioError } from '../../util/errors.ts';
import { type Api, type ApiOptions, requestedRun, tenantOf } from '../api/context.ts';
import { generateWith } from '../api/inference-routes.ts';
import { runnerFor } from '../api/tenant-runner.ts';
import { maySee } from '../auth/visitor.ts';
import type { ModelRunner } from '../inference/model-runner.ts';
import { inputOf, requireTrained } from '../inference/run-model.ts';
import { allJobs, callerOf, forwardToOwner, type RequestContext } from './caller.ts';
import { addChatRoutes, type ModelCatalog, type ModelEntry, noSuchModel } from './chat.ts';
import { FieldError, PREFIX } from './wire.ts';

const JOB_REMEDY = "Use a finished job's name or `fine_tuned_model`.";
const RUN_REMEDY = `Use the name of a run that trains a language model. GET ${PREFIX}/models lists them.`;

const isMissing = (error: unknown): boolean => error instanceof HelioError && error.code === 'HELIO-1005';

const entryOf = ({ id, name, endedAtS, createdAtS, tenant }: HostedJob): ModelEntry => ({
  id,
  name,
  createdS: endedAtS ?? createdAtS,
  owner: tenant,
});

/** The run's host answers, which need not be this one. */
const runOpener =
  (options: ApiOptions, runner: ModelRunner, remedy: string): ModelCatalog['open'] =>
  async (c, id, body) => {
    if (await forwardToOwner(c, options, id, body)) return undefined;
    const source = await requestedRun(c, options.runs, id).catch((error: unknown) => {
      throw isMissing(error) ? noSuchModel(id, remedy) : error;
    });
    if (inputOf(source)?.kind !== 'chat' && inputOf(source)?.kind !== 'text')
      throw new FieldError('model', `${id} is not a language model that this server can run.`, 'Download it.');
    await requireTrained(source);
    const ownRunner = await runnerFor(c, options, runner);
    return { id, generate: (...request) => generateWith(ownRunner, source, ...request) };
  };

/** A model's id is the name of its run. */
export function addRunModels(app: Api, options: ApiOptions, runner: ModelRunner): void {
  const list = async (c: RequestContext): Promise<readonly ModelEntry[]> =>
    listRuns(options.folder)
      .filter((run) => maySee(c.get('visitor'), run))
      .flatMap((run) => {
        const tokenizer = statSync(path.join(options.folder, run, 'tokenizer.json'), { throwIfNoEntry: false });
        return tokenizer === undefined ? [] : [{ id: run, name: run, createdS: tokenizer.mtimeMs / 1000 }];
      });
  const find: ModelCatalog['find'] = async (c, model) => {
    const entry = (await list(c)).find(({ id }) => id === model);
    if (entry === undefined) throw noSuchModel(model, RUN_REMEDY);
    return entry;
  };
  addChatRoutes(app, { list, find, open: runOpener(options, runner, RUN_REMEDY) }, options.onFault);
}

/** A model's id is that of the job that trained it, whose name is an alias. */
export function addJobModels(app: Api, options: ApiOptions, runner: ModelRunner): void {
  const idOf = async (c: RequestContext, model: string): Promise<string> => {
    const tenant = tenantOf(c);
    if (maySee(c.get('visitor'), model)) return model;
    const ids = await options.community!.names.modelsNamed(tenant, model);
    if (ids.length === 0) throw noSuchModel(model, JOB_REMEDY);
    if (ids.length === 1) return ids[0]!;
    throw new FieldError(
      'model',
      `${ids.length} of your models are named ${model}.`,
      `Give the id instead. The newest is ${ids[0]}.`,
    );
  };
  const openRun = runOpener(options, runner, JOB_REMEDY);
  const catalog: ModelCatalog = {
    list: async (c) => (await allJobs(callerOf(c, options))).filter(({ hasModel }) => hasModel).map(entryOf),
    async find(c, model) {
      const { tenant, jobs } = callerOf(c, options);
      const job = await jobs.get(tenant, await idOf(c, model)).catch((error: unknown) => {
        if (!isMissing(error)) throw error;
      });
      if (job?.hasModel === true) return entryOf(job);
      throw noSuchModel(model, JOB_REMEDY);
    },
    open: async (c, model, body) => openRun(c, await idOf(c, model), body),
  };
  app.delete(`${PREFIX}/models/:id`, async (c) => {
    const { tenant, jobs } = callerOf(c, options);
    const { id } = await catalog.find(c, c.req.param('id'));
    await jobs.remove(tenant, id);
    return c.json({ id, object: 'model', deleted: true });
  });
  addChatRoutes(app, catalog, options.onFault);
}
