import { setTimeout as sleep } from 'node:timers/promises';
import type { JobEvent } from '../../api/schemas/community.ts';
import { hubModelOf } from '../../data/hub/names.ts';
import { HelioError } from '../../util/errors.ts';
import { blameRunFile } from '../api/community-routes.ts';
import type { Api, ApiOptions } from '../api/context.ts';
import { allJobs, type Caller, callerOf } from './caller.ts';
import { findFile } from './files.ts';
import {
  checkpointObjects,
  eventObject,
  jobObject,
  jobRequestSchema,
  metadataOf,
  runFileOf,
  type Settings,
  settingsOf,
} from './job-format.ts';
import { FieldError, PREFIX, pageOf, pageSchema, parseFields, parseJson, readJsonBody, unsupported } from './wire.ts';

const JOBS = `${PREFIX}/fine_tuning/jobs`;
const EVENT_PAGE = 200;
/** OpenAI's clients expect `cancelled` in the response, but a running job first saves its model. */
const CANCEL_WAIT = { polls: 40, pollMs: 500 } as const;

export function addFineTuningRoutes(app: Api, options: ApiOptions): void {
  app.post(JOBS, async (c) => {
    const caller = callerOf(c, options);
    const request = parseJson(jobRequestSchema, await readJsonBody(c));
    const settings = settingsOf(request);
    const upload = await findFile(c, options, request.training_file, 'training_file');
    const { reader } = await caller.community.workspaceOf(caller.tenant);
    checkMethod(await reader.call('hasPairs', [upload.file]), settings);
    const file = runFileOf(settings, upload.name, request.metadata);
    const { budget, deadline } = request.metadata;
    const refuse = (error: unknown): never => blameModel(error, settings);
    const job = await caller.jobs
      .submit(caller.tenant, {
        file,
        name: request.suffix ?? upload.filename.replace(/\.jsonl$/, ''),
        sharesName: request.metadata.share_name === 'true',
        budget: budget ?? (await quotedBudget(caller, file).catch(refuse)),
        deadlineS: deadline === undefined ? undefined : Date.parse(deadline) / 1000,
        metadata: metadataOf(request, settings),
        key: c.req.header('idempotency-key')?.slice(0, 100),
      })
      .catch(blameRunFile)
      .catch(refuse);
    return c.json(jobObject(job));
  });
  app.get(JOBS, async (c) => {
    const query = Object.entries(c.req.query());
    const filterKeyOf = (name: string): string | undefined => /^metadata\[(.+)\]$/.exec(name)?.[1];
    const filters = query.filter(([name]) => filterKeyOf(name) !== undefined);
    const page = parseFields(pageSchema, Object.fromEntries(query.filter((entry) => !filters.includes(entry))));
    const all = await allJobs(callerOf(c, options));
    const wanted = all.filter((job) => filters.every(([name, value]) => job.metadata[filterKeyOf(name)!] === value));
    return c.json(pageOf(wanted.map(jobObject), page));
  });
  app.get(`${JOBS}/:id`, async (c) => {
    const { tenant, jobs } = callerOf(c, options);
    return c.json(jobObject(await jobs.get(tenant, c.req.param('id'))));
  });
  app.get(`${JOBS}/:id/events`, async (c) => {
    const events = await allEvents(callerOf(c, options), c.req.param('id'));
    return c.json(pageOf(events.toReversed().map(eventObject), parseFields(pageSchema, c.req.query())));
  });
  app.get(`${JOBS}/:id/checkpoints`, async (c) => {
    const { tenant, jobs } = callerOf(c, options);
    const checkpoints = checkpointObjects(await jobs.get(tenant, c.req.param('id')));
    return c.json(pageOf(checkpoints, parseFields(pageSchema, c.req.query())));
  });
  app.post(`${JOBS}/:id/cancel`, async (c) => {
    const { tenant, jobs } = callerOf(c, options);
    let job = await jobs.cancel(tenant, c.req.param('id'));
    for (let i = 0; job.endedAtS === null && i < CANCEL_WAIT.polls; i++) {
      await sleep(CANCEL_WAIT.pollMs);
      job = await jobs.get(tenant, job.id);
    }
    return c.json(jobObject(job));
  });
  app.post(`${JOBS}/:id/pause`, async (c) => {
    const { tenant, jobs } = callerOf(c, options);
    await jobs.get(tenant, c.req.param('id'));
    throw unsupported('pause', 'Cancel the job instead: `resume` continues it from its checkpoint.');
  });
  app.post(`${JOBS}/:id/resume`, async (c) => {
    const { tenant, jobs } = callerOf(c, options);
    return c.json(jobObject(await jobs.extend(tenant, c.req.param('id'), {})));
  });
}

/** Our runs take their method from the data, so a request for the other method would be ignored. */
function checkMethod(hasPairs: boolean | undefined, { method }: Settings): void {
  // The job's validation reports malformed data, with the line.
  if (hasPairs === undefined || hasPairs === (method === 'dpo')) return;
  throw new FieldError(
    'method.type',
    `\`method.type\` is ${method}, but the training file ${hasPairs ? 'has' : 'has no'} preference pairs.`,
    `Use ${hasPairs ? 'dpo' : 'supervised'}, or another file.`,
  );
}

/** The adapter writes the run file, so the only path in it that can be refused is the model's. */
function blameModel(error: unknown, { model }: Settings): never {
  if (!(error instanceof HelioError) || error.code !== 'HELIO-1007' || hubModelOf(model) !== undefined) throw error;
  throw new FieldError(
    'model',
    `This server has no base model ${model}.`,
    'Name a public model on the Hugging Face Hub, such as HuggingFaceTB/SmolLM2-135M-Instruct.',
  );
}

/** @returns undefined if jobs are free of charge */
async function quotedBudget({ tenant, community }: Caller, file: string): Promise<string | undefined> {
  if (community.info.isFree) return undefined;
  const quote = await community.quotes.quote(tenant, { file }).catch(blameRunFile);
  if (quote === undefined)
    throw new HelioError(
      'HELIO-3006',
      'The server is still estimating the cost.',
      'Try again, or set `metadata.budget`.',
    );
  if (quote.suggestedBudget !== null) return quote.suggestedBudget;
  throw new FieldError(
    'metadata.budget',
    'The cost is unknown, because no provider has a matching offer now.',
    'Set the maximum cost in credits as `metadata.budget`.',
  );
}

async function allEvents({ tenant, jobs }: Caller, id: string): Promise<readonly JobEvent[]> {
  const all: JobEvent[] = [];
  for (;;) {
    const { events, hasMore } = await jobs.events(tenant, id, { after: all.at(-1)?.number ?? 0, limit: EVENT_PAGE });
    all.push(...events);
    if (!hasMore) return all.filter(({ isDetail }) => isDetail !== true);
  }
}
