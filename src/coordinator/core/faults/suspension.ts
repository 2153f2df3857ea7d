import { reportedLoss } from '../../../protocol/messages.ts';
import { countOf, islandOf } from '../membership/roster.ts';
import { emptyMap, entriesOf, entryOf, has, withEntry, withoutEntry } from '../persistent-map.ts';
import { type Island, type RunSettings, type RunState, runStepOf } from '../state.ts';
import type { Transition } from '../transition.ts';
import type { Conduct, Suspension } from './conduct-state.ts';
import type { DivergenceWatch } from './divergence-state.ts';

/**
 * The rule for faults in an open run: whatever one island does, the worst outcome is that it is suspended and its
 * updates are undone. A suspended island cannot join until the owner readmits it.
 *
 * - `screening.ts` leaves out an update that is far from the others.
 * - `validation-check.ts` keeps a false validation from counting.
 * - `site-losses.ts` compares each site that validates on its own data with its earlier results.
 * - `divergence.ts` notices a damaged model, `blame.ts` finds the island, and `spike-recovery.ts` undoes its updates.
 * - `probation.ts` and `setbacks.ts` keep a machine that returns under new names from undoing the run's progress.
 * - `final-model.ts` keeps smaller damage out of the run's result.
 *
 * Islands that one command has started share their machine and settings. Their run is not open, and every fault is the
 * run's. The same holds for a run's only island.
 */

/** Faults after which an island is suspended, if none of them is conclusive alone. */
const MAX_STRIKES = 3;
/** An invitation for more islands is shared among unrelated volunteers, who must not be locked out by the first of them. */
const MAX_PERSONAL_USES = 10;

export const watchOf = ({ state }: Transition): DivergenceWatch => state.divergence ?? {};
export const changeWatch = (tx: Transition, to: DivergenceWatch): void =>
  tx.update({ divergence: { ...watchOf(tx), ...to } });

/** An island that has trained before the run kept records counts as proven. */
export const conductOf = ({ conduct, merged }: Island): Conduct =>
  conduct ?? { joinIndex: 0, isProven: merged.some((round) => round > 0) };
export const changeConduct = (tx: Transition, name: string, to: Partial<Conduct>): void =>
  tx.island(name, { conduct: { ...conductOf(tx.islandOf(name)), ...to } });

export const isProven = (tx: Transition, name: string): boolean => conductOf(tx.islandOf(name)).isProven === true;

/**
 * Whether an island may be an earlier one under a new name: it has the same key, or joined on the same invitation after
 * that island had left.
 * @param faultIndex the number of islands at that island's fault, after which its connection may have been a dead one
 */
export function mayBeRenamed(island: Island, earlier: Island, faultIndex = Number.POSITIVE_INFINITY): boolean {
  const { leaveIndex = faultIndex } = conductOf(earlier);
  const isLater = conductOf(island).joinIndex >= Math.min(leaveIndex, faultIndex);
  return island.key === earlier.key || (island.invitation === earlier.invitation && isLater);
}

/** The loss of the island's latest training step; undefined if it reports none that can be compared by its ratio. */
export function trainingLossOf({ progress, role }: Island): number | undefined {
  // The policy loss of reinforcement learning varies around zero, and says nothing about the model.
  if (role !== undefined) return undefined;
  const loss = progress && reportedLoss(progress);
  return loss !== null && loss > 0 ? loss : undefined;
}

/** Whether a fault can be an island's rather than the run's. */
export const blamesIslands = ({
  settings: { open, expectedIslands },
  state,
}: Pick<Transition, 'settings' | 'state'>): boolean =>
  open !== undefined && (open.expectsOthers || expectedIslands > 1 || state.islands.all.size > 1);

/** Whether the host sees only sums of updates. */
export const hidesUpdates = ({ outer }: RunSettings): boolean =>
  (outer.secureAggregation ?? outer.differentialPrivacy) !== undefined;

/** Whether the run waits for its owner, after a divergence whose cause a secure sum hides. */
export const isHalted = (tx: Transition): boolean => watchOf(tx).halt !== undefined;

type Suspended = Pick<RunState, 'suspended'>;

export const suspensionOf = ({ suspended = emptyMap }: Suspended, name: string): Suspension | undefined =>
  entryOf(suspended, name);

/** By island name. */
export const suspensionsOf = ({ suspended = emptyMap }: Suspended): readonly (readonly [string, Suspension])[] =>
  entriesOf(suspended);

/** `dismissSuspended` in `membership.ts` then disconnects the island. */
export function suspend(tx: Transition, island: string, cause: Suspension['cause'], reason: string): void {
  const { suspended = emptyMap, merges, islands } = tx.state;
  if (has(suspended, island)) return;
  const { key, invitation } = tx.islandOf(island);
  const when = { runStep: runStepOf(tx.state), merges, joinedIslands: islands.all.size };
  const wasAlone = islands.training.size === (has(islands.training, island) ? 1 : 0);
  tx.update({ suspended: withEntry(suspended, island, { key, invitation, cause, reason, ...when, wasAlone }) });
  tx.record({ kind: 'suspension', island, reason });
}

/** Counts a fault, and suspends the island if it has had too many. */
export function strike(tx: Transition, name: string, cause: Suspension['cause'], reason: string): void {
  if (!blamesIslands(tx)) return;
  const strikes = (conductOf(tx.islandOf(name)).strikes ?? 0) + 1;
  changeConduct(tx, name, { strikes });
  if (strikes >= MAX_STRIKES) suspend(tx, name, cause, reason);
}

/** Lifts an island's suspension, if it has one. */
export function readmit(tx: Transition, island: string, reason: string): void {
  const { suspended = emptyMap } = tx.state;
  if (!has(suspended, island)) return;
  tx.update({ suspended: withoutEntry(suspended, island) });
  changeConduct(tx, island, { strikes: 0, results: undefined });
  tx.record({ kind: 'readmission', island, reason });
}

/** The uses of an invitation that are taken. A machine that keeps returning must not use up a shared one. */
export function usesTaken(
  state: Pick<RunState, 'islands' | 'suspended'>,
  { id, uses }: { readonly id: string; readonly uses: number },
): number {
  const taken = countOf(state.islands.byInvitation, id);
  if (uses <= MAX_PERSONAL_USES) return taken;
  return taken - suspensionsOf(state).filter(([, each]) => each.invitation === id).length;
}

/**
 * The suspension that bars an island from joining: that of its name, of its key, or of all islands that have used its
 * personal invitation.
 */
export function barringSuspension(
  state: Pick<RunState, 'islands' | 'suspended'>,
  name: string,
  key: string,
  invitation: { readonly id: string; readonly uses: number } | null,
): readonly [string, Suspension] | undefined {
  const all = suspensionsOf(state);
  const own = all.find(([island, each]) => island === name || (each.key === key && key !== ''));
  if (own !== undefined || invitation === null || invitation.uses > MAX_PERSONAL_USES) return own;
  if (islandOf(state.islands, name) !== undefined) return undefined;
  const invited = all.filter(([, each]) => each.invitation === invitation.id);
  return invited.length >= countOf(state.islands.byInvitation, invitation.id) ? invited[0] : undefined;
}
