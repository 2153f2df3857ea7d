/**
 * The health of a lease, as its tenant's coordinator sees the islands. Because the tenant reports it, it never affects
 * payments or reputation. It only decides whether the order takes bids for a replacement.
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
