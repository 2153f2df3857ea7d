import { phasesOf, type TextData } from '../../../exchange/protocol/run-file/mixture.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { storedJobOf, storeJob } from '../../config/run-file.ts';

/**
 * Replaces each `startFraction` that the user has added to a run's run.yaml with its `startTokens`, so that extending
 * the run does not move the phase.
 *
 * @param prepared the resumed job, whose phases all have `startTokens`
 */
export function storePhaseStarts(folder: string, prepared: Job): void {
  const phases = [...phasesOf(prepared)];
  if (phases.length === 0) return;
  const stored = storedJobOf(folder);
  if (phasesOf(stored).every(({ startFraction }) => startFraction === undefined)) return;
  const data = { ...(stored.data as TextData), phases };
  storeJob(folder, { ...stored, data });
}
