import { z } from 'zod';
import { communitySchema } from './community.ts';
import { count, unit } from './fields.ts';

/** Roles in ascending order of privilege. An owner can view the run and control their own island. */
export const ROLES = ['viewer', 'owner', 'operator'] as const;
export const roleSchema = z.enum(ROLES);
export type Role = z.output<typeof roleSchema>;
/** A tenant of a community server has an account instead of a grant, and sees only its own jobs. */
export const visitorRoleSchema = z.enum([...ROLES, 'tenant']);

/** GET /v1/session: the current visitor. */
export const sessionSchema = z.object({
  role: visitorRoleSchema,
  /** The only run that the visitor can access, or null for all runs. */
  run: z.string().nullable(),
  /** The island that a user with the owner role controls. Null for other roles. */
  island: z.string().nullable(),
  /** The name of the token or session. */
  name: z.string(),
  /** Set for a tenant that has a display name. */
  displayName: z.string().optional(),
  version: z.string(),
  hasMarket: z.boolean(),
  /** Whether the visitor can submit runs to this host. Absent in older hosts. */
  maySubmit: z.boolean().optional(),
  /** Present on a community server. */
  community: communitySchema.optional(),
});
export type Session = z.output<typeof sessionSchema>;
/** POST /v1/session: exchanges the CODE of a single-use link `…/#open=CODE` for a cookie. DELETE signs out. */
export const openSchema = z.strictObject({ code: z.string().max(200) });

/** POST /v1/links: creates a single-use sign-in link that is valid for one hour. */
export const linkTermsSchema = z.strictObject({
  role: roleSchema,
  run: z.string().max(100).nullable().default(null),
  island: z.string().max(100).nullable().default(null),
});
export const linkSchema = z.object({ link: z.string() });

/** POST /v1/runs/{run}/invitations */
export const invitationTermsSchema = z.strictObject({
  uses: z.int().min(1).max(1_000_000).default(1),
  expiresS: z.int().min(60).max(31_536_000).default(86_400),
});

/** API errors in the RFC 9457 format, with the code and remedy of a HelioError. */
export const problemSchema = z.object({
  type: z.string(),
  title: z.string(),
  status: z.int(),
  detail: z.string(),
  code: z.string().optional(),
  remedy: z.string().optional(),
});
export type Problem = z.output<typeof problemSchema>;

/** GET /v1/runs/{run}/offer: what a run requires of an island. Needs an invitation in the `x-invitation` header. */
export const offerSchema = z.object({
  run: z.string(),
  version: z.string(),
  /** Whether an island can join now. If not, `why` gives the reason. */
  isOpen: z.boolean(),
  why: z.string().nullable(),
  /** Whether each island trains on its own private data. */
  isPrivate: z.boolean(),
  unit,
  parameters: count,
  islands: count,
  /** Tokens merged so far. */
  tokens: count,
  /** Initial downloads, and the traffic in each direction per merge of the whole model. */
  modelBytes: count,
  dataBytes: count,
  mergeBytes: count,
  /** The optimizer state, which an island that trains alone uploads as a backup after a merge. */
  backupBytes: count.optional(),
  /** With `?island=`, for a browser island of this run: the figures that the dashboard shows. */
  progress: z
    .object({
      /** The island's share of all trained tokens, when the run was at `runStep`. */
      share: z.number(),
      /** The island's share of the tokens that are in the model. */
      mergedShare: z.number().optional(),
      runStep: count,
      validationLoss: z.number().nullable(),
      /** The last forty validation losses. */
      losses: z.array(z.number()),
      /** The newest text that the model has generated. */
      sample: z.object({ prompt: z.string(), text: z.string() }).nullable(),
    })
    .optional(),
});
export type Offer = z.output<typeof offerSchema>;
