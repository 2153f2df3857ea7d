import { allIslands, countOf, islandOf } from '../membership/roster.ts';
import { emptyMap, entriesOf, entryOf, has, withEntry, withoutEntry } from '../persistent-map.ts';
import { type Island, type RunState, runStepOf } from '../state.ts';
import type { Transition } from '../transition.ts';
import { conductOf, watchOf } from './conduct.ts';
import type { Suspension } from './state.ts';

/** A suspended island cannot join until the owner readmits it. Later islands on its invitation are on probation. */

/** An invitation for more islands is shared among unrelated volunteers, who must not be locked out by the first of them. */
const MAX_PERSONAL_USES = 10;
/**
 * An island on probation is merged while it trains alone, so a machine that returns under new names could undo a run's
 * progress every night. From this number of suspensions on, a private run refuses new names instead.
 */
const CLOSING_FAULTS = 3;

type Suspended = Pick<RunState, 'suspended'>;

export const suspensionOf = ({ suspended = emptyMap }: Suspended, name: string): Suspension | undefined =>
  entryOf(suspended, name);

/** By island name. */
export const suspensionsOf = ({ suspended = emptyMap }: Suspended): readonly (readonly [string, Suspension])[] =>
  entriesOf(suspended);

/** `dismissSuspended` in `membership.ts` then disconnects the island. */
export function suspend(tx: Transition, island: string, reason: string): void {
  const { suspended = emptyMap, merges, islands } = tx.state;
  if (has(suspended, island)) return;
  const { key, invitation } = tx.islandOf(island);
  const runStep = runStepOf(tx.state);
  // The probation ends past the step of the spike: by the number of undone steps, for each fault on the invitation.
  const faults = 1 + suspensionsOf(tx.state).filter(([, each]) => each.invitation === invitation).length;
  const probationStep = runStep + faults * (runStep - (watchOf(tx).best?.runStep ?? 0));
  const wasAlone = islands.training.size === (has(islands.training, island) ? 1 : 0);
  const when = { runStep, merges, joinedIslands: islands.all.size, wasAlone, probationStep };
  const closes = faults >= CLOSING_FAULTS && tx.settings.open?.expectsOthers !== true;
  const suspension: Suspension = { key, invitation, reason, ...when, ...(closes && { closesInvitation: true }) };
  tx.update({ suspended: withEntry(suspended, island, suspension) });
  tx.record({ kind: 'suspension', island, reason });
}

/** Lifts an island's suspension, if it has one. */
export function readmit(tx: Transition, island: string, reason: string): void {
  const { suspended = emptyMap } = tx.state;
  if (!has(suspended, island)) return;
  tx.update({ suspended: withoutEntry(suspended, island) });
  tx.record({ kind: 'readmission', island, reason });
}

/** Covers the islands that join after a suspension on their invitation: a faulty machine can change its name and key. */
export const isOnProbation = ({ state }: Transition, island: Island): boolean =>
  suspensionsOf(state).some(
    ([, { invitation, joinedIslands, probationStep = 0 }]) =>
      invitation === island.invitation &&
      conductOf(island).joinIndex >= joinedIslands &&
      runStepOf(state) < probationStep,
  );

/**
 * The uses of an invitation that are taken. A machine that keeps returning must not use up a shared one.
 * @param key of the machine that joins. If it has left, it keeps its place under a new name.
 */
export function usesTaken(
  state: Pick<RunState, 'islands' | 'suspended'>,
  { id, uses }: { readonly id: string; readonly uses: number },
  key: string,
): number {
  const taken = countOf(state.islands.byInvitation, id);
  if (taken < uses) return taken;
  const invited = allIslands(state.islands).filter(({ invitation }) => invitation === id);
  const own = invited.filter((island) => island.key === key);
  if (own.length > 0 && own.every(({ status }) => status === 'gone')) return uses - 1;
  if (uses <= MAX_PERSONAL_USES) return taken;
  const isFaulty = ({ name, status, conduct }: Island): boolean =>
    suspensionOf(state, name) !== undefined || (status === 'gone' && conduct?.hasFailed === true);
  return taken - invited.filter(isFaulty).length;
}

/**
 * The suspension that bars an island from joining: that of its name or key, one that has closed its invitation, or that
 * of all islands that have used its personal invitation.
 */
export function barringSuspension(
  state: Pick<RunState, 'islands' | 'suspended' | 'fragments'>,
  name: string,
  key: string,
  invitation: { readonly id: string; readonly uses: number } | null,
): readonly [string, Suspension] | undefined {
  const all = suspensionsOf(state);
  const own = all.find(([island, each]) => island === name || (each.key === key && key !== ''));
  if (own !== undefined || invitation === null || islandOf(state.islands, name) !== undefined) return own;
  const invited = all.filter(([, each]) => each.invitation === invitation.id);
  const closing = invited.find(([, each]) => each.closesInvitation && runStepOf(state) < (each.probationStep ?? 0));
  if (closing !== undefined || invitation.uses > MAX_PERSONAL_USES) return closing;
  return invited.length >= countOf(state.islands.byInvitation, invitation.id) ? invited[0] : undefined;
}
