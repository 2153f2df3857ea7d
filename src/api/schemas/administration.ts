import { z } from 'zod';
import { creditsSchema } from './commands.ts';
import { displayNameSchema, jobSchema, quotasSchema, tenantChangeSchema, tenantNameSchema } from './community.ts';
import { amount, count } from './fields.ts';
import { MAX_CLASS_LIST_BYTES, MAX_PEOPLE, MIN_PASSWORD_CHARS } from './people-text.ts';

/** Requests and responses of the operator's pages on a community server. */

const names = z.array(tenantNameSchema).min(1).max(MAX_PEOPLE);

/** PATCH /v1/operator/people: one change for several tenants. */
export const peopleChangeSchema = tenantChangeSchema.omit({ displayName: true, email: true }).extend({ names });
/** POST /v1/operator/people/invitations */
export const peopleSchema = z.strictObject({ names });

export const personalLinkSchema = z.object({
  name: z.string(),
  displayName: z.string(),
  group: z.string().nullable(),
  email: z.string().nullable(),
  link: z.string(),
  expiresAtS: amount,
});
export type PersonalLink = z.output<typeof personalLinkSchema>;

/** POST /v1/operator/people/import */
export const classListRequestSchema = z.strictObject({
  /** The file's bytes: CSV in any common encoding, or an Excel workbook. */
  base64: z.base64().max(4 * Math.ceil(MAX_CLASS_LIST_BYTES / 3)),
  /** For rows without a group. */
  group: displayNameSchema.optional(),
  /** For new accounts whose row has no credits. */
  credits: creditsSchema.optional(),
  /** For new accounts. */
  quotas: quotasSchema.partial().optional(),
  /** Changes nothing, and reports what an import would do. */
  isPreview: z.boolean().optional(),
});
export type ClassListRequest = z.output<typeof classListRequestSchema>;

const importedRowSchema = z.object({
  line: count,
  action: z.enum(['create', 'update', 'keep', 'error']),
  /** The account name. Empty if the row has an error. */
  name: z.string(),
  displayName: z.string(),
  group: z.string().nullable(),
  email: z.string().nullable(),
  /** The credits that the import adds to the balance. */
  creditsMicro: z.int(),
  /** The error, the change, or something to check. */
  note: z.string().nullable(),
});
export type ImportedRow = z.output<typeof importedRowSchema>;

export const classListImportSchema = z.object({
  rows: z.array(importedRowSchema),
  /** Notices about entries that were skipped or assumed. */
  notices: z.array(z.string()),
  /** For everyone on the list who is neither signed in nor suspended. Empty in a preview. */
  invitations: z.array(personalLinkSchema),
});
export type ClassListImport = z.output<typeof classListImportSchema>;

/** GET /v1/tenants/{name}/credits, newest first. */
export const creditEntrySchema = z.object({
  atS: amount,
  kind: z.enum(['grant', 'correction', 'budget', 'refund']),
  /** The operator's note, or the job's name. */
  note: z.string().nullable(),
  amountMicro: z.int(),
  balanceMicro: z.int(),
});
export type CreditEntry = z.output<typeof creditEntrySchema>;

const attentionItemSchema = z.object({
  kind: z.enum([
    'disk',
    'open-enrollment',
    'waiting-machines',
    'no-machines',
    'benched-machine',
    'stuck-job',
    'failed-settlement',
    'payouts',
    'disputes',
    'no-people',
    'no-password',
  ]),
  level: z.enum(['problem', 'attention', 'info']),
  title: z.string(),
  detail: z.string(),
  /** The path of the page on which the operator acts, and the equivalent command. */
  page: z.string(),
  command: z.string(),
});
export type AttentionItem = z.output<typeof attentionItemSchema>;

/** GET /v1/operator/attention */
export const attentionSchema = z.object({
  /** Most urgent first. */
  items: z.array(attentionItemSchema),
  totals: z.object({
    people: count,
    machines: count,
    machinesOnline: count,
    jobsRunning: count,
    jobsWaiting: count,
    freeBytes: amount,
  }),
});
export type Attention = z.output<typeof attentionSchema>;

/** GET /v1/operator/queue: the unfinished jobs, oldest first. */
export const queueEntrySchema = jobSchema.extend({
  /** The names of the machines that the job rents now. */
  machineNames: z.array(z.string()),
  /** Whether the job is unlikely to continue unless someone acts. */
  isStuck: z.boolean(),
});
export type QueueEntry = z.output<typeof queueEntrySchema>;

/** POST /v1/session/password */
export const passwordSchema = z.strictObject({ password: z.string().max(1_000) });
/** POST /v1/password */
export const newPasswordSchema = z.strictObject({
  password: z.string().min(MIN_PASSWORD_CHARS, `needs at least ${MIN_PASSWORD_CHARS} characters`).max(1_000),
});
/** GET /v1/password */
export const passwordStateSchema = z.object({ isSet: z.boolean() });
