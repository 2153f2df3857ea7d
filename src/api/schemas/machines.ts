import { z } from 'zod';
import { ALL_APPROVED } from '../../exchange/protocol/run-file/market.ts';
import { amount, count, known } from './fields.ts';

/** Requests and responses about the machines of a community server. */

const providers = z.enum(['open', 'approved']);
const state = z.enum(['waiting', 'approved', 'suspended', 'removed']);
const name = z
  .string()
  .trim()
  .min(1)
  .max(64)
  .regex(/^(?:\P{C}|\u200c|\u200d)*$/u, 'must not contain control characters');
const groups = z.array(name).max(200);

/** POST /v1/operator/machine-groups */
export const machineGroupSchema = z.strictObject({
  name: name.refine((text) => text.toLowerCase() !== ALL_APPROVED, 'is reserved for all approved machines'),
});

export const machineSchema = z.object({
  /** The machine's public key, and the short form that its owner sees. */
  key: z.string(),
  id: z.string(),
  name: z.string(),
  state,
  sinceS: amount,
  /** Whether it may run unrestricted jobs. On an open server, a waiting machine may. */
  isAdmitted: z.boolean(),
  groups: z.array(z.string()),
  /** Whether it offers itself now, and when it last did. */
  isOnline: z.boolean(),
  seenAtS: amount,
  /** As the machine declares it; null before its first offer. */
  hardware: z.string().nullable(),
  /** The share of its leases that it has fulfilled; null before the first. */
  reliability: known,
  /** A benched machine gets no jobs until `untilS`. */
  health: z.object({ state: z.enum(['healthy', 'failing', 'benched']), reason: z.string().nullable(), untilS: known }),
  /** The machine's current work. `job` and `tenant` are null for a run outside the job queue. */
  work: z.array(z.object({ job: z.string().nullable(), name: z.string(), tenant: z.string().nullable() })),
});
export type MachineView = z.output<typeof machineSchema>;

/** PATCH /v1/operator/machines/{machine}: `groups` replaces the machine's groups. */
export const machineChangeSchema = z.strictObject({
  state: z.enum(['approved', 'suspended']).optional(),
  name: name.optional(),
  groups: groups.optional(),
  /** Ends a benching, after the machine was repaired. */
  isBenched: z.literal(false).optional(),
});
export type MachineChange = z.output<typeof machineChangeSchema>;

/** POST /v1/operator/machine-invitations: an invitation for one machine gives it its `name`. */
export const machineInvitationRequestSchema = z.strictObject({
  name,
  groups: groups.default([]),
  uses: z.int().min(1).max(1_000).default(1),
  days: z.int().min(1).max(365).default(7),
});
export type MachineInvitationRequest = z.output<typeof machineInvitationRequestSchema>;

const invitation = z.object({
  id: z.string(),
  name: z.string(),
  groups: z.array(z.string()),
  uses: count,
  used: count,
  expiresAtS: amount,
});
export type MachineInvitationView = z.output<typeof invitation>;
export const invitedMachineSchema = invitation.extend({
  /** For a browser, the provider's page and `provide --market`. It is shown only once. */
  link: z.string(),
  /** For the operator: what the owner finds at the link. Absent up to 0.5.0. */
  notices: z.array(z.string()).optional(),
});
export type InvitedMachine = z.output<typeof invitedMachineSchema>;

/** POST /v1/market/invitation: `code` is the link's `machine`. A revoked invitation is `unknown`. */
export const invitationCodeSchema = z.strictObject({ code: z.string().max(200) });
export const invitationStateSchema = z.object({ state: z.enum(['valid', 'expired', 'used', 'unknown']) });
export type InvitationState = z.output<typeof invitationStateSchema>['state'];

/** PATCH /v1/operator/enrollment */
export const enrollmentChangeSchema = z.strictObject({ providers });

/** GET /v1/operator/machines: waiting machines come first. */
export const machineListSchema = z.object({
  providers,
  /** False while the server is open only because its operator has not chosen. */
  isChosen: z.boolean(),
  machines: z.array(machineSchema),
  groups: z.array(z.string()),
  invitations: z.array(invitation),
});
export type MachineList = z.output<typeof machineListSchema>;

/** GET /v1/jobs/{job}/machines: every machine that was given access to the job's data, earliest first. */
export const jobMachinesSchema = z.object({
  restrictTo: z.string().nullable(),
  /** False if the job began under a version that kept no such list. */
  isComplete: z.boolean(),
  machines: z.array(
    machineSchema.pick({ id: true, name: true, state: true }).extend({
      /** The name that its owner gave it, under which it appears in the job's log. */
      ownName: z.string().nullable(),
      /** Whether it was approved every time that it was given the job. */
      wasApproved: z.boolean(),
      fromS: amount,
      /** Null while it has the job. */
      untilS: known,
    }),
  ),
});
export type JobMachines = z.output<typeof jobMachinesSchema>;
