/**
 * The health of a lease, as its tenant's coordinator sees the islands. Because the tenant reports it, it never affects
 * payments or reputation. It only decides whether the order takes bids for a replacement.
 */

import { z } from 'zod';

/** No island of the lease is working, and the grace period has passed. */
export const STALLED = ['not-connected', 'paused', 'disconnected', 'slow-start'] as const;
export const HEALTH_STATES = ['loading', 'ready', ...STALLED] as const;
export type HealthState = (typeof HEALTH_STATES)[number];

export interface LeaseHealth {
  readonly state: HealthState;
  /** The island's own explanation of a pause. Untrusted text. */
  readonly detail?: string | undefined;
}

/** The run has suspended the lease's islands. Under a new lease, the machine would return with a new name and key. */
export const SUSPENDED = { state: 'disconnected', detail: 'The run has suspended its island.' } as const;

export const isSuspended = ({ health }: { readonly health?: LeaseHealth | null | undefined }): boolean =>
  health?.state === SUSPENDED.state && health.detail === SUSPENDED.detail;

export const MAX_FAULT_CHARS = 400;

/** Why a provider gave up a lease. Untrusted. */
export const leaseFaultSchema = z.object({
  what: z.string().min(1).max(MAX_FAULT_CHARS),
  /** Any other run would fail too. */
  isOfMachine: z.boolean(),
  /** The island refuses the run's base model, so other machines would too. Absent up to 0.5.0. */
  isOfModel: z.boolean().optional(),
});
export type LeaseFault = z.output<typeof leaseFaultSchema>;

/** A community server's judgment of a machine. */
export const machineHealthSchema = z.object({
  state: z.enum(['healthy', 'failing', 'benched']),
  reason: z.string().nullable(),
  /** The end of its benching. After that, it gets only jobs that find no other machine, until it has trained one. */
  untilS: z.number().nullable(),
});
export type MachineHealth = z.output<typeof machineHealthSchema>;

export const isStalled = ({ health }: { readonly health?: LeaseHealth | null | undefined }): boolean =>
  STALLED.some((state) => state === health?.state);
