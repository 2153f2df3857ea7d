import { allIslands, countOf, islandOf } from '../membership/roster.ts';
import { emptyMap, entriesOf, entryOf, has, withEntry, withoutEntry } from '../persistent-map.ts';
import { type Island, type RunState, runStepOf } from '../state.ts';
import type { Transition } from '../transition.ts';
import { conductOf, watchOf } from './conduct.ts';
import type { Suspension } from './state.ts';

/** A suspended island cannot join until the owner readmits it. Later islands on its invitation are on probation. */

/** An invitation for more islands is shared among unrelated volunteers, who must not be locked out by the first of them. */
const MAX_PERSONAL_USES = 10;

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
  tx.update({ suspended: withEntry(suspended, island, { key, invitation, reason, ...when }) });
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

/** The uses of an invitation that are taken. A machine that keeps returning must not use up a shared one. */
export function usesTaken(
  state: Pick<RunState, 'islands' | 'suspended'>,
  { id, uses }: { readonly id: string; readonly uses: number },
): number {
  const taken = countOf(state.islands.byInvitation, id);
  if (uses <= MAX_PERSONAL_USES || taken < uses) return taken;
  const isFaulty = ({ name, status, conduct }: Island): boolean =>
    suspensionOf(state, name) !== undefined || (status === 'gone' && conduct?.hasFailed === true);
  return taken - allIslands(state.islands).filter((island) => island.invitation === id && isFaulty(island)).length;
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
