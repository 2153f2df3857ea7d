/** Translates between OpenAI's fine-tuning jobs and ours. */

import { stringify } from 'yaml';
import { z } from 'zod';
import { creditsSchema } from '../../api/schemas/commands.ts';
import type { HostedJob, JobEvent } from '../../api/schemas/community.ts';
import { jobProgressOf, progressText } from '../../api/schemas/progress.ts';
import { tryParseJson } from '../../util/attempt.ts';
import { resultFileOf } from './files.ts';
import { BOOKKEEPING, FieldError, only, unsupported } from './wire.ts';

/** The entry of a job's metadata that holds the request, which OpenAI's job object repeats. */
const REQUEST_KEY = 'openai.request';
/** The run file's default. */
const DEFAULT_SEED = 1;

const autoOr = (value: z.ZodNumber) =>
  z.union([z.literal('auto'), value], 'must be "auto" or a positive number').default('auto');
const hyperparametersSchema = z.strictObject({
  n_epochs: autoOr(z.number().positive()),
  batch_size: autoOr(z.int().positive()),
  // The default rate is chosen only once the data have been read.
  learning_rate_multiplier: only('auto', 1).default('auto'),
});
const dpoSchema = hyperparametersSchema.extend({ beta: autoOr(z.number().positive()) });

export const jobRequestSchema = z.strictObject({
  model: z.string().min(1).max(300),
  training_file: z.string().min(1).max(100),
  suffix: z
    .string()
    .regex(/^\P{C}{1,64}$/u, 'must have 1 to 64 printable characters')
    .optional(),
  seed: z.uint32().default(DEFAULT_SEED),
  ...BOOKKEEPING,
  integrations: only([]),
  metadata: z
    .object({
      budget: creditsSchema.optional(),
      restrict_to: z.string().min(1).max(64).optional(),
      allow_unverified: z.enum(['true', 'false'], 'must be "true" or "false"').optional(),
      share_name: z.enum(['true', 'false'], 'must be "true" or "false"').optional(),
      islands: z
        .string()
        .regex(/^[1-9]\d{0,3}$/, 'must be a number such as "2"')
        .optional(),
      deadline: z.iso.datetime({ offset: true, error: 'must be a time such as 2027-01-31T18:00:00Z' }).optional(),
    })
    .catchall(z.string().max(512))
    .refine((all) => Object.keys(all).length <= 16, 'may have at most 16 entries')
    .refine((all) => Object.keys(all).every((key) => key.length <= 64), 'keys may have at most 64 characters')
    .default({}),
  hyperparameters: hyperparametersSchema.optional(),
  method: z
    .strictObject({
      type: z.enum(['supervised', 'dpo'], 'only "supervised" and "dpo" are supported'),
      supervised: z.strictObject({ hyperparameters: hyperparametersSchema.optional() }).optional(),
      dpo: z.strictObject({ hyperparameters: dpoSchema.optional() }).optional(),
    })
    .default({ type: 'supervised' }),
});
type JobRequest = z.output<typeof jobRequestSchema>;

const settingsSchema = z.object({
  model: z.string(),
  trainingFile: z.string(),
  seed: z.int(),
  method: z.enum(['supervised', 'dpo']),
  hyperparameters: dpoSchema,
});
export type Settings = z.output<typeof settingsSchema>;

export function settingsOf({ model, training_file, seed, method, hyperparameters }: JobRequest): Settings {
  const other = method.type === 'dpo' ? 'supervised' : 'dpo';
  if (method[other] !== undefined) throw unsupported(`method.${other}`, `Remove it: the type is ${method.type}.`);
  const own = method[method.type]?.hyperparameters;
  if (own !== undefined && hyperparameters !== undefined)
    throw new FieldError('hyperparameters', '`hyperparameters` are given twice.', 'Keep those in `method`.');
  const given = dpoSchema.parse(own ?? hyperparameters ?? {});
  return { model, trainingFile: training_file, seed, method: method.type, hyperparameters: given };
}

/** A LoRA fine-tune of the upload `name`. */
export function runFileOf(
  { model, seed, hyperparameters }: Settings,
  name: string,
  { islands, restrict_to: restrictTo, allow_unverified: unverified }: Readonly<Record<string, string | undefined>> = {},
): string {
  const allowUnverified = unverified === 'true' || undefined;
  const { n_epochs: epochs, batch_size: batchSize, beta } = hyperparameters;
  return stringify({
    model,
    data: `./${name}`,
    seed,
    ...(islands !== undefined && { islands: Number(islands) }),
    ...((restrictTo ?? allowUnverified) !== undefined && { market: { restrictTo, allowUnverified } }),
    ...(batchSize !== 'auto' && { batchSize }),
    ...(epochs !== 'auto' && { stop: { epochs } }),
    ...(beta !== 'auto' && { dpo: { beta } }),
  });
}

export const metadataOf = ({ metadata }: JobRequest, settings: Settings): Record<string, string> => ({
  ...(metadata as Record<string, string>),
  [REQUEST_KEY]: JSON.stringify(settings),
});

/** Clients such as DSPy fail on any other status, so a job that waits for daylight is `queued`. */
const STATUSES = {
  validating: 'validating_files',
  queued: 'queued',
  waiting: 'queued',
  running: 'running',
  ending: 'running',
  succeeded: 'succeeded',
  stopped: 'failed',
  cancelled: 'cancelled',
  failed: 'failed',
} as const satisfies Record<HostedJob['state'], string>;

function errorOf(job: HostedJob) {
  const { id, state, status, error } = job;
  if (state === 'stopped' && status.reason === 'incomplete')
    return { code: 'incomplete', message: status.next!.what, param: null };
  if (state === 'stopped') {
    const message = `The job reached its budget or deadline at ${progressText(jobProgressOf(job))}. To continue it: heliotrope runs extend ${id}.`;
    return { code: 'stopped', message, param: null };
  }
  return error === null ? null : { code: error.code, message: `${error.what} ${error.remedy}`, param: null };
}

const wholeS = (atS: number | null): number | null => (atS === null ? null : Math.floor(atS));

/** A job that was submitted through our own API has no training file, and its settings are not reported. */
export function jobObject(job: HostedJob) {
  const { [REQUEST_KEY]: request = '', ...metadata } = job.metadata;
  const settings = settingsSchema.safeParse(tryParseJson(request)).data;
  const { beta, ...hyperparameters } = settings?.hyperparameters ?? {};
  const ofMethod = { hyperparameters: settings?.method === 'dpo' ? { ...hyperparameters, beta } : hyperparameters };
  const isDone = job.state === 'succeeded';
  return {
    id: job.id,
    object: 'fine_tuning.job',
    created_at: wholeS(job.createdAtS),
    finished_at: wholeS(job.endedAtS),
    estimated_finish: job.endedAtS === null ? wholeS(job.endsAtS) : null,
    status: STATUSES[job.state],
    error: errorOf(job),
    model: settings?.model ?? job.base ?? '',
    fine_tuned_model: isDone ? job.id : null,
    user_provided_suffix: job.name,
    organization_id: job.tenant,
    training_file: settings?.trainingFile ?? '',
    validation_file: null,
    result_files: isDone && settings !== undefined ? [resultFileOf(job.id)] : [],
    trained_tokens: job.endedAtS === null ? null : job.tokens,
    seed: settings?.seed ?? DEFAULT_SEED,
    hyperparameters,
    method: settings && { type: settings.method, [settings.method]: ofMethod },
    integrations: [],
    metadata,
  };
}

export const eventObject = ({ number, atS, level, message, metrics }: JobEvent) => ({
  id: `ftevent-${number}`,
  object: 'fine_tuning.job.event',
  created_at: wholeS(atS),
  level,
  message,
  type: metrics === undefined ? 'message' : 'metrics',
  data: metrics === undefined ? {} : { step: metrics.step, valid_loss: metrics.validationLoss },
});

/** Only the final model can be used, so it is a job's only checkpoint. */
export const checkpointObjects = ({ id, hasModel, endedAtS, step, validationLoss }: HostedJob) =>
  hasModel && endedAtS !== null
    ? [
        {
          id: `ftckpt-${id}-${step}`,
          object: 'fine_tuning.job.checkpoint',
          created_at: wholeS(endedAtS),
          fine_tuning_job_id: id,
          fine_tuned_model_checkpoint: id,
          step_number: step,
          metrics: { step, ...(validationLoss !== null && { valid_loss: validationLoss }) },
        },
      ]
    : [];
