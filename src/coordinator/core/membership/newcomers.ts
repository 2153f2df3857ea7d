import { changeConduct, conductOf } from '../faults/index.ts';
import { isRetryDue } from '../merge/pull.ts';
import { has, keysOf } from '../persistent-map.ts';
import { stepsUntilDue } from '../schedule/schedule.ts';
import type { Island, Pulling, RunSettings } from '../state.ts';
import type { Transition } from '../transition.ts';
import { takesPart } from './roster.ts';

/**
 * An island that joins an open run during training may hang, or be far too slow. Until it keeps pace, no round,
 * validation or checkpoint waits for it, and merges take its partial work when the other islands are done.
 */

/** An island keeps pace if it delivers this share of its steps. */
const MIN_STEP_SHARE = 0.25;
/** The shortest wait for a newcomer's update after the others have arrived. */
const MIN_WAIT_MS = 1_000;

export const isNewcomer = (island: Island): boolean => conductOf(island).isNewcomer === true;

/** Whether an island is among those that the owner of a private run has asked it to wait for. */
export function isPlanned({ open, expectedIslands, awaitedIslands = 0 }: RunSettings, island: Island): boolean {
  return open?.expectsOthers !== true && conductOf(island).joinIndex < Math.max(expectedIslands, awaitedIslands);
}

/** Whether a newcomer has yet to answer, or has stopped answering. */
export const isUntried = (island: Island): boolean =>
  isNewcomer(island) && (island.answerMs === null || island.missed > 0);

/**
 * Marks an island that becomes ready during training, or has missed the initial validation or two pulls in a row. Not
 * with client sampling or secure aggregation, which need every selected island.
 */
export function markNewcomer(tx: Transition, name: string): void {
  const { open, outer } = tx.settings;
  if (open === undefined || outer.sampling !== undefined || outer.secureAggregation !== undefined) return;
  const { answerMs, missed } = tx.islandOf(name);
  if ((answerMs !== null && missed < 2) || !takesPart(tx.islandOf(name))) return;
  changeConduct(tx, name, { isNewcomer: true });
  tx.island(name, { overdue: true });
}

/** The field of a pull that counts the other islands, if it asks newcomers too. */
export function regularsAmong(islands: readonly Island[]): Pick<Pulling, 'regulars'> {
  const regulars = islands.filter((island) => !isNewcomer(island)).length;
  return regulars === 0 || regulars === islands.length ? {} : { regulars };
}

/** Notes an update that has arrived in time for its merge. A newcomer that keeps pace becomes a regular island. */
export function notePunctualUpdate(tx: Transition, index: number, name: string, steps: number): void {
  if (isNewcomer(tx.islandOf(name))) {
    if (steps < MIN_STEP_SHARE * stepsUntilDue(tx.settings, tx.state, index, name)) return;
    changeConduct(tx, name, { isNewcomer: false });
    return tx.island(name, { overdue: false });
  }
  const { stage, version } = tx.state.fragments[index]!;
  if (stage.kind !== 'pulling' || stage.regulars === undefined) return;
  const regulars = stage.regulars - 1;
  if (regulars > 0) return tx.fragment(index, { stage: { ...stage, regulars } });
  // The merge waits for newcomers as long again as the others took: always if they have finished their steps, and
  // otherwise with exponential backoff. `pull.ts` extends the wait for an upload that is in progress.
  const isAwaited = keysOf(stage.asked).some((each) => {
    const island = tx.islandOf(each);
    return !has(stage.arrived, each) && (island.due[index] !== null || isRetryDue(island, version));
  });
  const waitMs = isAwaited ? Math.max(MIN_WAIT_MS, tx.nowMs - stage.sinceMs) : 0;
  tx.fragment(index, { stage: { ...stage, regulars: undefined, untilMs: Math.min(stage.untilMs, tx.nowMs + waitMs) } });
}
