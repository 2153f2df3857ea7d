import { isNewcomer } from '../membership/newcomers.ts';
import { canUpload, trainingNames } from '../membership/roster.ts';
import { has, keysOf, withoutEntry } from '../persistent-map.ts';
import type { PendingCheckpoint } from '../state.ts';
import type { Transition } from '../transition.ts';

/** Upper bound on a checkpoint's duration, in heartbeat timeouts. */
const MAX_HEARTBEAT_TIMEOUTS = 20;
/** An island that takes this many times the median to save is left out. */
const STRAGGLER_FACTOR = 4;

/**
 * Starts a consistent snapshot: the coordinator saves its state now, and each island saves its own when the request
 * arrives, before any later message. The checkpoint is complete when all have answered.
 */
export function beginCheckpoint(tx: Transition, thenStop: boolean): void {
  const id = `${String(tx.state.checkpoints + 1).padStart(6, '0')}`;
  const { training } = tx.state.islands;
  tx.update({
    checkpoints: tx.state.checkpoints + 1,
    checkpointMerges: tx.state.merges,
    checkpoint: {
      id,
      merges: tx.state.merges,
      waiting: training,
      open: training.size,
      asked: training.size,
      halfMs: null,
      thenStop,
      sinceMs: tx.nowMs,
    },
    trainedMs: tx.trainedMs,
    trainingSinceMs: tx.nowMs,
  });
  tx.effect({ kind: 'save', checkpoint: id });
  for (const name of trainingNames(tx.state.islands)) tx.send(name, { kind: 'checkpoint', checkpoint: id });
}

export function islandSaved(tx: Transition, island: string, checkpoint: string): void {
  const pending = tx.state.checkpoint;
  if (pending?.id !== checkpoint || !has(pending.waiting, island)) return;
  const open = pending.open - (canUpload(tx.islandOf(island)) ? 1 : 0);
  tx.update({ checkpoint: { ...pending, waiting: withoutEntry(pending.waiting, island), open } });
}

/**
 * Whether the checkpoint still waits for islands. Saving takes seconds to minutes depending on model size, so the
 * timeout adapts: once half have answered, the rest get four times as long, and at least one heartbeat timeout.
 * Disconnected islands are not awaited.
 */
export function waitsForIslands(tx: Transition, checkpoint: PendingCheckpoint): boolean {
  const { open, asked, sinceMs } = checkpoint;
  if (open === 0) return false;
  // Newcomers count as overdue, so comparing the counts first avoids the scan over all islands for most events.
  const isAwaited = (name: string): boolean => canUpload(tx.islandOf(name)) && !isNewcomer(tx.islandOf(name));
  if (open < asked && open <= tx.state.islands.overdue && !keysOf(checkpoint.waiting).some(isAwaited)) return false;
  const waitedMs = tx.nowMs - sinceMs;
  const halfMs = checkpoint.halfMs ?? (2 * open <= asked ? waitedMs : null);
  if (halfMs !== checkpoint.halfMs) tx.update({ checkpoint: { ...checkpoint, halfMs } });
  const { leaseMs } = tx.settings;
  const maxMs = MAX_HEARTBEAT_TIMEOUTS * leaseMs;
  return waitedMs < (halfMs === null ? maxMs : Math.min(maxMs, Math.max(leaseMs, STRAGGLER_FACTOR * halfMs)));
}
