import { has, withoutEntry } from './persistent-map.ts';
import { canHandIn, trainingNames } from './roster.ts';
import type { PendingCheckpoint } from './state.ts';
import type { Transition } from './transition.ts';

/** Upper bound on a checkpoint's duration, in heartbeat timeouts. */
const MOST_LEASES = 20;
/** An island that takes this many times the median to save is left out. */
const STRAGGLER_FACTOR = 4;

/**
 * Starts a consistent snapshot: the coordinator saves its state now, and each island saves its own when the request
 * arrives, before any later message. The checkpoint is complete when all have answered.
 */
export function beginCheckpoint(step: Transition, thenStop: boolean): void {
  const id = `${String(step.state.checkpoints + 1).padStart(6, '0')}`;
  const { training } = step.state.islands;
  step.update({
    checkpoints: step.state.checkpoints + 1,
    checkpointMerges: step.state.merges,
    checkpoint: {
      id,
      merges: step.state.merges,
      waiting: training,
      open: training.size,
      asked: training.size,
      halfMs: null,
      thenStop,
      sinceMs: step.nowMs,
    },
    trainedMs: step.trainedMs,
    trainingSinceMs: step.nowMs,
  });
  step.effect({ kind: 'save', checkpoint: id });
  for (const name of trainingNames(step.state.islands)) step.send(name, { kind: 'checkpoint', checkpoint: id });
}

export function islandSaved(step: Transition, island: string, checkpoint: string): void {
  const pending = step.state.checkpoint;
  if (pending?.id !== checkpoint || !has(pending.waiting, island)) return;
  const open = pending.open - (canHandIn(step.islandOf(island)) ? 1 : 0);
  step.update({ checkpoint: { ...pending, waiting: withoutEntry(pending.waiting, island), open } });
}

/**
 * Whether the checkpoint still waits for islands. Saving takes seconds to minutes depending on model size, so the
 * timeout adapts: once half have answered, the rest get four times as long, and at least one heartbeat timeout.
 * Disconnected islands are not awaited.
 */
export function waitsForIslands(step: Transition, checkpoint: PendingCheckpoint): boolean {
  const { open, asked, sinceMs } = checkpoint;
  if (open === 0) return false;
  const waitedMs = step.nowMs - sinceMs;
  const halfMs = checkpoint.halfMs ?? (2 * open <= asked ? waitedMs : null);
  if (halfMs !== checkpoint.halfMs) step.update({ checkpoint: { ...checkpoint, halfMs } });
  const { leaseMs } = step.settings;
  const mostMs = MOST_LEASES * leaseMs;
  return waitedMs < (halfMs === null ? mostMs : Math.min(mostMs, Math.max(leaseMs, STRAGGLER_FACTOR * halfMs)));
}
