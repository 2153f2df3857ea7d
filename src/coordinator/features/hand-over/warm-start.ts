/** The decisions of `outer.warmStart`, which the server and the simulator share. */
import { trainingNames } from '../../core/membership/roster.ts';
import { emptyMap, entryOf } from '../../core/persistent-map.ts';
import type { RunState } from '../../core/state.ts';

/** Uploads of the state may occupy an uplink for this share of the time. Islands that join sooner get the last one. */
export const MAX_UPLOAD_SHARE = 0.05;
/** A joining island waits for the state for this share of the run's time, within these limits. */
const WAIT = { share: 0.05, minMs: 15_000, maxMs: 300_000 };

/** In whole milliseconds, which timers require. */
export function maxWaitMs({ schedule }: RunState): number {
  const runMs = schedule?.plan === undefined ? 0 : schedule.plan.rounds * schedule.plan.roundMs;
  return Math.min(WAIT.maxMs, Math.max(WAIT.minMs, Math.round(WAIT.share * runMs)));
}

/**
 * The training island with the most merged steps, so that an island must work for its influence on others.
 *
 * @param hasState whether an island can upload its state, and has had an update merged since it connected
 */
export function donorOf(state: RunState, hasState: (island: string) => boolean): string | undefined {
  const stepsOf = (island: string): number => entryOf(state.mergedByIsland ?? emptyMap, island)?.steps ?? 0;
  return trainingNames(state.islands)
    .filter(hasState)
    .reduce<string | undefined>((a, b) => (a === undefined || stepsOf(b) > stepsOf(a) ? b : a), undefined);
}
