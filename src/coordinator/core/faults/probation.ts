import { trainingIslands } from '../schedule/schedule.ts';
import type { Island } from '../state.ts';
import type { Transition } from '../transition.ts';
import type { Probation } from './conduct-state.ts';
import { changeWatch, conductOf, hidesUpdates, watchOf } from './suspension.ts';

/**
 * A faulty machine can return on a shared invitation with a new name and key, and then looks like any volunteer. But it
 * is always younger than its last fault. So after a fault, islands that join on that invitation wait while an older
 * island trains. The wait doubles with each rollback in a row, which bounds the share of work that such a machine can
 * undo. A sound volunteer is older than the next fault, and so waits at most once. After its
 * wait, `screening.ts` still leaves out an update that opposes those of older islands.
 */

/** The wait, in validations whose model the run saves. */
const MIN_LENGTH = 2;
const MAX_LENGTH = 64;
/** After a wait and this many further validations without a fault, the next wait is the shortest again. */
const FORGET_LENGTH = 32;
const MAX_INVITATIONS = 16;

/** @param hasUndoneOthers whether the fault has cost other islands work */
export function beginProbation(tx: Transition, suspects: readonly string[], hasUndoneOthers = false): void {
  const { divergence, evaluation } = tx.settings;
  // Without validation, nothing is undone. Two secure sums that differ by one site would reveal its update.
  if (divergence === undefined || evaluation.parts === 0 || hidesUpdates(tx.settings)) return;
  const recent = recentProbation(tx);
  const invitations = [
    ...(recent?.invitations ?? []),
    ...suspects.flatMap((name) => tx.islandOf(name).invitation ?? []),
  ];
  const length = recent === undefined ? MIN_LENGTH : Math.min(MAX_LENGTH, (hasUndoneOthers ? 2 : 1) * recent.length);
  changeWatch(tx, {
    probation: {
      invitations: [...new Set(invitations)].slice(-MAX_INVITATIONS),
      ...{ fromIndex: tx.state.islands.all.size, length, age: 0, merges: tx.state.merges },
    },
  });
}

/** Call it when a regular validation begins. */
export function advanceProbation(tx: Transition): void {
  const { probation } = watchOf(tx);
  const { settings, state } = tx;
  const interval = (settings.divergence?.saveEveryMerges ?? 1) * settings.outer.fragments;
  if (probation !== undefined && state.merges - probation.merges >= interval)
    changeWatch(tx, { probation: { ...probation, age: probation.age + 1, merges: state.merges } });
}

/** Returns a test for whether an island must wait. The oldest island that trains never does. */
export function mustWait(tx: Transition): (island: Island) => boolean {
  const { probation } = watchOf(tx);
  if (probation === undefined || probation.age >= probation.length) return () => false;
  const oldest = trainingIslands(tx.state).reduce(
    (min, island) => (island.overdue === true ? min : Math.min(min, conductOf(island).joinIndex)),
    Number.POSITIVE_INFINITY,
  );
  return (island) => conductOf(island).joinIndex > oldest && isCovered(probation, island);
}

/** Whether an island has joined on a faulty island's invitation since that fault, which the run still remembers. */
export function followsFault(tx: Transition, island: Island): boolean {
  const probation = recentProbation(tx);
  return probation !== undefined && isCovered(probation, island);
}

function recentProbation(tx: Transition): Probation | undefined {
  const { probation } = watchOf(tx);
  return probation && probation.age < probation.length + FORGET_LENGTH ? probation : undefined;
}

const isCovered = ({ fromIndex, invitations }: Probation, island: Island): boolean =>
  conductOf(island).joinIndex >= fromIndex && invitations.includes(island.invitation!);
