import { z } from 'zod';
import { QUALITIES } from '../../energy/figure.ts';
import { explainedStatusSchema } from '../../exchange/protocol/status.ts';
import { isTimeZone } from '../../util/formats/time-zones.ts';
import { creditsSchema, submissionSchema } from './commands.ts';
import { emissionsMethodSchema, reportedEmissionsSchema } from './emissions.ts';
import { amount, count, known } from './fields.ts';
import { workSchema } from './work.ts';

/** Requests and responses of a community server. Requests give credits as decimal text, responses in micro-credits. */

const micro = z.int();
/** Persian, Indic scripts and emoji need the two zero-width joiners. */
const label = z
  .string()
  .min(1)
  .max(100)
  .regex(/^(?:\P{C}|\u200c|\u200d)*$/u, 'must not contain control characters');
export const tenantNameSchema = z
  .string()
  .regex(/^[a-z0-9][a-z0-9._-]{0,39}$/, 'use up to 40 lowercase letters, digits, dots, hyphens or underscores');
/** The name of a person or a group in any script, such as "Zoë O'Neil" or "Class 7B". */
export const displayNameSchema = z
  .string()
  .trim()
  .normalize()
  .min(1)
  .max(100)
  .regex(/^(?:[^\p{C}\p{Zl}\p{Zp}]|\u200c|\u200d)*$/u, 'must not contain control characters')
  .regex(/[\p{L}\p{N}\p{S}]/u, 'must contain a letter or a digit');
export const emailSchema = z
  .string()
  .trim()
  .toLowerCase()
  .max(254)
  .regex(/^[^\s@\p{C}]+@[^\s@\p{C}]+$/u, 'must be an email address');

/** GET /v1/community: the public description of the server. */
export const communitySchema = z.object({
  /** Whether jobs are free of charge. */
  isFree: z.boolean(),
  /** The operator's own text: name, contact, and what a credit is worth. */
  operator: z.string().nullable(),
});
export type CommunityInfo = z.output<typeof communitySchema>;

/** The largest quota of bytes, which stands for no limit. */
export const UNLIMITED_BYTES = 1e15;

export const quotasSchema = z.strictObject({
  /** Total size of uploaded files. */
  storageBytes: z.int().min(0).max(UNLIMITED_BYTES),
  /** Total size of the jobs' models, checkpoints and logs. */
  resultBytes: z.int().min(0).max(UNLIMITED_BYTES),
  /** The server's memory for all running jobs together, as estimated from their trained parameters. */
  memoryBytes: z.int().min(0).max(UNLIMITED_BYTES),
  /** Chat and prediction requests that run or wait at the same time. */
  chatRequests: z.int().min(0).max(1_000),
  /** Jobs that are kept, whether unfinished or ended. */
  jobs: z.int().min(0).max(100_000),
  /** Jobs that run at the same time. */
  running: z.int().min(0).max(1_000),
  /** The tenant's weight in the order of the queue. */
  shares: z.number().min(0.001).max(1e6),
});
export type Quotas = z.output<typeof quotasSchema>;

/** GET /v1/tenant: the caller's account. */
export const tenantSchema = z.object({
  id: z.string(),
  name: z.string(),
  /** Absent on servers of earlier versions, as are the next four. */
  displayName: z.string().optional(),
  group: z.string().nullish(),
  email: z.string().nullish(),
  /** Whether the tenant has a session or a token, only an unused link, or neither. */
  access: z.enum(['signed-in', 'invited', 'none']).optional(),
  /** Accurate to an hour. */
  lastSeenAtS: known.optional(),
  isFree: z.boolean(),
  isSuspended: z.boolean(),
  createdAtS: amount,
  /** Null if jobs are free of charge. */
  availableMicro: micro.nullable(),
  /** The unspent budgets of unfinished jobs, and withheld payments whose objection is undecided. */
  reservedMicro: micro,
  /** The default `timeZone` of a job. Absent in earlier versions, which do not accept that field. */
  serverTimeZone: z.string().optional(),
  quotas: quotasSchema,
  usage: z.object({ storageBytes: count, resultBytes: count, memoryBytes: count, jobs: count, running: count }),
  /** Says who can see uploaded data. Clients show it before an upload. */
  notice: z.string(),
});
export type TenantAccount = z.output<typeof tenantSchema>;

/** PATCH /v1/tenants/{name} */
export const tenantChangeSchema = z.strictObject({
  /** Added to the tenant's balance. */
  credits: creditsSchema.optional(),
  /** Taken from the available balance. */
  removeCredits: creditsSchema.optional(),
  /** Shown beside the change of the balance. */
  note: label.optional(),
  /** An idempotency key: a repeated request changes the balance once. */
  key: z
    .string()
    .regex(/^[\w-]{1,64}$/)
    .optional(),
  displayName: displayNameSchema.optional(),
  /** A class or a team. Null removes it. */
  group: displayNameSchema.nullish(),
  /** Tells namesakes apart. The server sends no mail. */
  email: emailSchema.nullish(),
  quotas: quotasSchema.partial().optional(),
  isSuspended: z.boolean().optional(),
});
export type TenantChange = z.output<typeof tenantChangeSchema>;
/** POST /v1/tenants: creates the tenant if it is new, and a single-use invitation link. */
export const tenantInvitationSchema = tenantChangeSchema.omit({ isSuspended: true, removeCredits: true }).extend({
  /** An account name, or a display name from which one is derived. */
  name: displayNameSchema,
  /** Creates an account even if another tenant has this name. */
  isNew: z.boolean().optional(),
});
export type TenantInvitation = z.output<typeof tenantInvitationSchema>;
export const invitedSchema = z.object({ link: z.string(), expiresAtS: amount.optional(), tenant: tenantSchema });
export type Invited = z.output<typeof invitedSchema>;

/** POST /v1/login: exchanges the CODE of a link `…/#open=CODE` for a token. */
export const loginSchema = z.strictObject({ code: z.string().max(200), name: label.default('a program') });
/** POST /v1/tenant/tokens */
export const tokenRequestSchema = z.strictObject({ name: label, days: z.int().min(1).max(3_650).default(365) });
export const issuedTokenSchema = z.object({ id: z.string(), token: z.string(), tenant: z.string() });
export type IssuedToken = z.output<typeof issuedTokenSchema>;
export const credentialSchema = z.object({
  id: z.string(),
  kind: z.enum(['link', 'session', 'token']),
  name: z.string(),
  createdAtS: amount,
  expiresAtS: amount,
});
export type Credential = z.output<typeof credentialSchema>;

const deadlineS = z.number().min(0).max(1e11);
const metadata = z
  .record(z.string().max(64), z.string().max(2_048))
  .refine((all) => Object.keys(all).length <= 32, 'may have at most 32 entries');

/** `average` stands in if a provider has no marginal signal. */
const signal = z.enum(['marginal', 'average']);

/** POST /v1/quotes */
export const jobQuoteRequestSchema = submissionSchema.pick({ file: true, from: true }).extend({
  deadlineS: deadlineS.optional(),
  /** The IANA time zone of the run file's `market.hours`; by default the server's. */
  timeZone: z.string().max(64).refine(isTimeZone, 'must be a time zone such as Europe/Berlin').optional(),
});
export type JobQuoteRequest = z.output<typeof jobQuoteRequestSchema>;

/** A non-binding estimate from the current offers. Cost, times and emissions are null if no offer fits. */
export const jobQuoteSchema = z.object({
  isFree: z.boolean(),
  /** The median of the expected cost. */
  costMicro: micro.nullable(),
  /** Modelled to hold the cost of nine jobs in ten. Null if it is free or unknown; absent in quotes of earlier versions. */
  costRange: z.object({ lowMicro: micro, highMicro: micro }).nullish(),
  /** The cost with a margin, as the `budget` of a job. */
  suggestedBudget: z.string().nullable(),
  tokens: count,
  /** The job's last `step`. Equals `totalSteps` unless the run file rules out hand-over. */
  steps: count,
  /** The steps of all islands together. Absent in quotes of earlier versions, as are `epochs` and `maxIslands`. */
  totalSteps: count.optional(),
  /** Absent for a sweep. */
  epochs: amount.optional(),
  /** Set for a run file with a sweep. The other figures then cover all trials. */
  trials: count.optional(),
  /** The islands that the estimate expects, and the most that the job rents. */
  islands: count,
  maxIslands: count.optional(),
  parameters: count,
  jobsAhead: count,
  startsAtS: known,
  endsAtS: known,
  meetsDeadline: z.boolean().nullable(),
  energyWh: known,
  gCO2e: known,
  /** The method of `gCO2e` and of every figure in `emissions`. Absent in quotes of earlier versions, as are the next two. */
  emissionsMethod: emissionsMethodSchema.optional(),
  locationBasedGCO2e: amount.optional(),
  /** The signal that a job with a deadline can wait for on the machines that fit it. */
  waitsFor: z.enum(['marginal', 'average', 'price', 'solar', 'none']).optional(),
  /**
   * The emissions with and without waiting. Absent if the job is too short or cannot move, and in quotes of earlier
   * versions.
   */
  emissions: z
    .object({
      signal,
      /** The emissions of the same job on one machine that starts at once. */
      oneMachineGCO2e: amount,
      /** Earliest first, without the deadlines that the job cannot meet. */
      byDeadline: z.array(z.object({ deadlineS: amount, islands: count, gCO2e: amount })),
    })
    .optional(),
  /** Whether the server verifies the providers' work, or else why not. Absent in quotes of earlier versions. */
  verification: z.object({ isVerified: z.boolean(), reason: z.string().nullable() }).optional(),
  notices: z.array(z.string()),
});
export type JobQuote = z.output<typeof jobQuoteSchema>;
/** The response with status 202 while the server reads the data or downloads the base model. */
export const pendingQuoteSchema = z.object({ pending: z.string() });

export const MAX_DEADLINE_S = 90 * 86_400;

/** POST /v1/jobs */
export const jobRequestSchema = jobQuoteRequestSchema.extend({
  /** A label, which need not be unique. */
  name: label,
  /** Shows `name` to the owners of the machines that train the job. */
  sharesName: z.boolean().optional(),
  /** The maximum cost, which is reserved at once. Required unless jobs are free of charge. */
  budget: creditsSchema.optional(),
  metadata: metadata.optional(),
  /** An idempotency key: a repeated request returns the job of the first. */
  key: label.optional(),
});
export type JobRequest = z.output<typeof jobRequestSchema>;

/** POST /v1/jobs/{job}/extend: `steps` and `budget` are added to the job's. */
export const jobExtensionSchema = z.strictObject({
  steps: z.int().min(1).max(1e9).optional(),
  budget: creditsSchema.optional(),
  deadlineS: deadlineS.optional(),
});
export type JobExtension = z.output<typeof jobExtensionSchema>;

/** A job is `stopped` by its budget, deadline or sweep, or as `incomplete`. It keeps the model trained so far. */
export const FINAL_JOB_STATES = ['succeeded', 'stopped', 'cancelled', 'failed'] as const;
const JOB_STATES = ['validating', 'queued', 'running', 'waiting', 'ending', ...FINAL_JOB_STATES] as const;

export const jobSchema = z.object({
  /** Also the name of the job's run, once `startedAtS` is set. */
  id: z.string(),
  name: z.string(),
  tenant: z.string(),
  /** The tenant's display name. Absent on servers of earlier versions. */
  tenantName: z.string().optional(),
  /** Whether the owners of the job's machines see its name. Absent in earlier versions. */
  sharesName: z.boolean().optional(),
  state: z.enum(JOB_STATES),
  status: explainedStatusSchema,
  createdAtS: amount,
  startedAtS: known,
  endedAtS: known,
  deadlineS: amount,
  /** Null if jobs are free of charge. */
  budgetMicro: micro.nullable(),
  spentMicro: micro,
  base: z.string().nullable(),
  step: count,
  steps: count,
  /** Merged tokens. */
  tokens: count,
  work: workSchema.optional(),
  validationLoss: known,
  energyWh: known,
  /** How `energyWh` was obtained. Absent for jobs of earlier versions. */
  energyQuality: z.enum(QUALITIES).optional(),
  gCO2e: known,
  emissions: reportedEmissionsSchema.optional(),
  /** The emissions of a scheduled job against one machine that starts at once. `saving` is null if none can be claimed. */
  comparison: z
    .object({ signal, gCO2e: amount, oneMachineGCO2e: amount, saving: z.number().nullable(), text: z.string() })
    .nullish(),
  /** The expected end of training. */
  endsAtS: known,
  /** Whether the checkpoint `final` can be downloaded. */
  hasModel: z.boolean(),
  error: z.object({ code: z.string(), what: z.string(), remedy: z.string() }).nullable(),
  metadata: z.record(z.string(), z.string()),
  /** The ID of the sweep, if the job is one of its trials. */
  sweep: z.string().optional(),
});
export type HostedJob = z.output<typeof jobSchema>;
/** GET /v1/jobs, newest first. */
export const jobListSchema = z.object({ jobs: z.array(jobSchema), hasMore: z.boolean() });
export type JobList = z.output<typeof jobListSchema>;

const jobEventSchema = z.object({
  number: count,
  atS: amount,
  level: z.enum(['info', 'warn', 'error']),
  message: z.string(),
  /** Set for entries about the market and the protocol, which the app and `runs logs` show only on request. */
  isDetail: z.boolean().optional(),
  metrics: z.object({ step: count, validationLoss: z.number() }).optional(),
});
export type JobEvent = z.output<typeof jobEventSchema>;
/** GET /v1/jobs/{job}/events, oldest first. */
export const jobEventsSchema = z.object({ events: z.array(jobEventSchema), hasMore: z.boolean() });
export type JobEvents = z.output<typeof jobEventsSchema>;
