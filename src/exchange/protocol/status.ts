import { z } from 'zod';

/**
 * An island's status for display: state, reason, what happens next, and a command that helps. Islands send it to
 * explain why they are not training; the coordinator sends its own view of the island.
 */

const STATES = [
  /** The island is waiting for the host's approval or for a missing prerequisite. */
  'waiting',
  'joining',
  'training',
  /** The island is ready, but the run has no work for it now. */
  'holding',
  /** The island is paused by its owner's policy, and resumes automatically. */
  'away',
  'gone',
  'banned',
  'finished',
] as const;

/** The reasons that this version sends. Other versions may send others, which are displayed verbatim. */
export const REASONS = [
  'host-is-asked',
  'host-hashes-base',
  'new',
  'connected-again',
  'model-differs',
  'contribution-left-out',
  'energy-refused',
  'at-work',
  'run-gathers',
  'run-validates',
  'run-paused',
  'below-quorum',
  'waits-for-merge',
  'waits-for-turn',
  'standby',
  'thin-downlink',
  'policy',
  /** Reasons from the owner's energy policy (`energy/policy/`). */
  'paused-by-owner',
  'resumed-by-owner',
  'switched-off',
  'grid-signal',
  'grid-outage',
  'too-hot',
  'owner-active',
  'gpu-busy',
  'engine-starts',
  'lease-ended',
  'on-battery',
  'in-background',
  'quiet-hours',
  'data-budget',
  'meter-silent',
  'dirty-power',
  'dear-power',
  'planned-later',
  'no-sun',
  'starts-soon',
  'rests-between-starts',
  'no-waste',
  'probes-soon',
  'probing',
  'left',
  'reviewed',
  'connection-lost',
  'lease-expired',
  'coordinator-restarted',
  'offences',
  'suspended',
  'invitation-revoked',
  'run-is-over',
] as const;
export type Reason = (typeof REASONS)[number];

/** The `leaving` reason of `site review` and `site dry-run`. Released versions send exactly this text. */
export const LEFT_AFTER_REVIEW = 'it has read what the run wants';

const sentence = z.string().max(2_000);

export const explainedStatusSchema = z.object({
  state: z.enum(STATES).or(z.string().max(32)),
  reason: z
    .string()
    .max(64)
    .regex(/^[a-z][a-z0-9-]*$/),
  /** The next event. `atS` is Unix time in seconds, or null if unknown. */
  next: z.object({ what: sentence, atS: z.number().nullable() }).nullable(),
  /** A command that resolves the situation. */
  fix: z.string().max(500).nullable(),
});
export type ExplainedStatus = z.output<typeof explainedStatusSchema>;

export const explainedStatus = (
  state: (typeof STATES)[number],
  reason: Reason,
  what: string | null,
  fix: string | null = null,
): ExplainedStatus => ({ state, reason, next: what === null ? null : { what, atS: null }, fix });
