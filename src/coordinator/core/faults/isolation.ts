import { entriesOf, mapFrom, type PersistentMap } from '../persistent-map.ts';
import { trainingIslands } from '../schedule/schedule.ts';
import { type ArrivedUpdate, type Island, runStepOf } from '../state.ts';
import type { Transition } from '../transition.ts';
import {
  areIndependent,
  blamesIslands,
  changeWatch,
  hidesUpdates,
  isProven,
  mergedSince,
  namesOf,
  watchOf,
} from './conduct.ts';
import type { Blame, HostValidation, Isolation } from './state.ts';
import { isOnProbation, readmit, suspend, suspensionsOf } from './suspension.ts';

/**
 * Finds the island that has caused a spike, by group testing. After a rollback, the run merges half of the suspects,
 * and then the others. An island that fails alone is suspended once the others pass. If they fail too, the run's
 * settings or data are at fault.
 */

/** Limits the lists of islands in the state of a very large run. */
export const MAX_LISTED = 64;

const SHARED = 'other islands have diverged too, so the cause is not this island';

/**
 * Decides whose fault a spike is, and starts the next trial.
 * @param sinceMerges the merge count of the model that the evaluators found good
 * @param symptom a clause such as "the loss was not finite"
 */
export function assignBlame(tx: Transition, sinceMerges: number, symptom: string): Blame {
  const { isolation: last, best } = watchOf(tx);
  if (!blamesIslands(tx) || last?.isShared === true) return sharedFault(tx);
  if (hidesUpdates(tx.settings)) return 'hidden';
  const merged = mergedSince(tx.state, Math.max(sinceMerges, last?.merges ?? 0));
  const group = new Set(last?.isMixed === true ? [] : last?.group);
  const ofGroup = merged.filter(({ name }) => group.has(name));
  const candidates = ofGroup.length > 0 ? ofGroup : merged;
  // An island that has failed alone is merged again only if the others have left before their trial has ended.
  const again = candidates.filter(({ name }) => name === last?.failed?.island);
  if (last?.failed !== undefined && again.length === 0) return sharedFault(tx);
  const suspects = again.length > 0 ? again : candidates;
  const present = suspects.filter(({ status }) => status === 'training');
  const [only, other] = suspects;
  if (only === undefined || other !== undefined) {
    const half = Math.ceil(present.length / 2);
    return retry(tx, { group: namesOf(present.slice(0, half)), rest: namesOf(present.slice(half)) });
  }
  const others = namesOf(trainingIslands(tx.state)).filter((name) => name !== only.name);
  // The first spike of an island that has trained well may be due to its batches, which the rollback skips.
  if (last === undefined && isProven(tx, only)) return retry(tx, { group: [only.name], rest: others });
  if (others.length > 0 && last?.hasPassed !== true && again.length === 0)
    return retry(tx, { group: others, rest: [], failed: { island: only.name, symptom } });
  const hasFailedToo = ([name, { wasAlone, runStep }]: ReturnType<typeof suspensionsOf>[number]): boolean =>
    wasAlone === true && runStep > (best?.runStep ?? 0) && areIndependent(only, tx.islandOf(name));
  const alike = others.length > 0 ? [] : suspensionsOf(tx.state).filter(hasFailedToo);
  for (const [name] of alike) readmit(tx, name, SHARED);
  if (alike.length > 0) return sharedFault(tx);
  changeWatch(tx, { isolation: undefined });
  suspend(tx, only.name, `after its updates, ${symptom}`);
  return 'island';
}

function retry(tx: Transition, trial: Omit<Isolation, 'merges' | 'runStep' | 'steps'>): Blame {
  const { best, isolation: last } = watchOf(tx);
  const runStep = best?.runStep ?? 0;
  const steps = Math.max(1, runStepOf(tx.state) - (last?.runStep ?? runStep));
  changeWatch(tx, {
    isolation: { ...trial, merges: tx.state.merges, runStep, steps, hasPassed: last?.hasPassed === true },
  });
  return 'open';
}

export function sharedFault(tx: Transition): Blame {
  if (blamesIslands(tx)) retry(tx, { group: [], rest: [], isShared: true });
  return 'run';
}

/** Advances the trial after a validation without a spike. @param isGood most evaluators find no clear rise either */
export function advanceIsolation(tx: Transition, { runStep, isFinal }: HostValidation, isGood: boolean): void {
  const { isolation } = watchOf(tx);
  if (isolation === undefined || (runStep < isolation.runStep + isolation.steps && !isFinal)) return;
  // The search ends if a trial has neither a spike nor a good loss after twice its length, as when the run overfits.
  if (!isGood)
    return runStep < isolation.runStep + 2 * isolation.steps ? undefined : changeWatch(tx, { isolation: undefined });
  const { rest, failed, steps } = isolation;
  const next = { group: rest, rest: [], merges: tx.state.merges, runStep, steps, hasPassed: true };
  changeWatch(tx, { isolation: rest.length > 0 ? next : undefined });
  if (failed !== undefined && isolation.isMixed !== true)
    suspend(tx, failed.island, `after its updates, ${failed.symptom}`);
}

/**
 * Marks the updates that a trial or a probation leaves out. Their islands stay connected and validate.
 * The updates of a merge are never all left out.
 */
export function markExcluded(tx: Transition, arrived: PersistentMap<ArrivedUpdate>): PersistentMap<ArrivedUpdate> {
  const { isolation } = watchOf(tx);
  const group = new Set(isolation?.group);
  if ((group.size === 0 && !tx.state.suspended?.size) || hidesUpdates(tx.settings)) return arrived;
  const updates = entriesOf(arrived);
  const trained = updates.flatMap(([name, { steps }]) => (steps > 0 ? tx.islandOf(name) : []));
  const isInGroup = ({ name }: Island): boolean => group.has(name);
  const isTrial = trained.some(isInGroup);
  if (group.size > 0 && !isTrial && !trainingIslands(tx.state).some(isInGroup))
    changeWatch(tx, { isolation: { ...isolation!, isMixed: true } });
  const kept = new Set(namesOf(trained.filter(isTrial ? isInGroup : (island) => !isOnProbation(tx, island))));
  if (kept.size === 0 || kept.size === trained.length) return arrived;
  return mapFrom(updates.map(([name, update]) => [name, kept.has(name) ? update : { ...update, isExcluded: true }]));
}
