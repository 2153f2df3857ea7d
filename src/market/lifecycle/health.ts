/**
 * The health of a lease: what its tenant's coordinator sees of its islands. The tenant reports it, so it never changes a payment or a reputation. It
 * decides only whether the order takes bids for a replacement.
 */

/** No island of the lease is working, and the grace period has passed. */
export const STALLED = ['not-connected', 'paused', 'disconnected', 'slow-start'] as const;
export const HEALTH_STATES = ['loading', 'ready', ...STALLED] as const;
export type HealthState = (typeof HEALTH_STATES)[number];

export interface LeaseHealth {
  readonly state: HealthState;
  /** The island's own explanation of a pause. Untrusted text. */
  readonly detail?: string | undefined;
}

export const isStalled = ({ health }: { readonly health?: LeaseHealth | null | undefined }): boolean =>
  STALLED.some((state) => state === health?.state);
