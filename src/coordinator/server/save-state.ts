import { trainedMsOf } from '../state-machine.ts';
import type { StateMachine } from './logged-state-machine.ts';
import type { ServerOptions } from './options.ts';

/** Saves a snapshot on shutdown, so that the next coordinator, possibly another version, has nothing to replay. */
export async function saveState(options: ServerOptions, machine: StateMachine): Promise<void> {
  const { store, aggregation, onSave, nowMs } = options;
  const now = nowMs();
  const { state } = machine;
  const versions = await aggregation.steps();
  // If a merge could not be committed, the state is ahead of the tensors and only the log is reliable.
  if (state.fragments.some(({ version }, fragment) => version !== versions[fragment])) return;
  const blobs = await onSave();
  machine.logProgress(now);
  const trainingSinceMs = state.trainingSinceMs === null ? null : now;
  await store.saveSuspended({ state: { ...state, trainedMs: trainedMsOf(state, now), trainingSinceMs }, blobs });
}
