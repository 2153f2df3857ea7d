import { allIslands } from '../membership/roster.ts';
import type { RunSettings, RunState } from '../state.ts';

/** How long a run in the phase `gathering` waits for its islands. */

/** Whether the run has trained before, and was stopped with no island training. Its islands are restarted by hand. */
export const isResumedAfterStop = ({ resumeGatherMs }: RunSettings, { merges, returning }: RunState): boolean =>
  resumeGatherMs !== undefined && merges > 0 && returning.length === 0;

const waitsBriefly = (settings: RunSettings, state: RunState): boolean =>
  settings.rentsIslands === true || isResumedAfterStop(settings, state);

/** The timeout, counted from `aloneSinceMs`. The run then trains with the islands that are ready, or fails if none is. */
export function gatherTimeoutMs(settings: RunSettings, state: RunState): number {
  const { gatherMs, leaseMs, resumeGatherMs = gatherMs } = settings;
  if (state.islands.training.size === 0) return gatherMs;
  // After a crash, live islands reconnect by themselves.
  if (state.returning.length > 0) return leaseMs;
  if (!waitsBriefly(settings, state)) return gatherMs;
  // An island that is loading the model or its data is alive, and can restore its checkpoint only before training.
  const isLoading = allIslands(state.islands).some(({ status }) => status === 'joining');
  return isLoading ? gatherMs : Math.min(gatherMs, resumeGatherMs);
}

/** Called for every event, so it avoids the scan over all islands until the shortest timeout could have passed. */
export function isStillWaiting(settings: RunSettings, state: RunState, waitedMs: number): boolean {
  const { gatherMs, resumeGatherMs = gatherMs } = settings;
  if (waitsBriefly(settings, state) && state.returning.length === 0 && waitedMs < Math.min(gatherMs, resumeGatherMs))
    return true;
  return waitedMs < gatherTimeoutMs(settings, state);
}
