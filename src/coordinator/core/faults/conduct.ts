import { normFactors } from '../../../exchange/outer/merge.ts';
import { allIslands } from '../membership/roster.ts';
import type { Island, MergedUpdate, RunSettings, RunState } from '../state.ts';
import type { Transition } from '../transition.ts';
import { isDiscarded } from './rollback.ts';
import type { Conduct, DivergenceWatch } from './state.ts';

/** What a run knows about its islands: the order of their arrival, and the merges that hold their updates. */

export type Run = Pick<Transition, 'settings' | 'state'>;

export const watchOf = ({ state }: Run): DivergenceWatch => state.divergence ?? {};
export const changeWatch = (tx: Transition, to: DivergenceWatch): void =>
  tx.update({ divergence: { ...watchOf(tx), ...to } });

export const conductOf = ({ conduct }: Island): Conduct => conduct ?? { joinIndex: 0 };
export const changeConduct = (tx: Transition, name: string, to: Partial<Conduct>): void =>
  tx.island(name, { conduct: { ...conductOf(tx.islandOf(name)), ...to } });

/** Whether validations are compared, to detect divergence or to keep the best model. */
export const ranksModels = ({ divergence, keepsBest }: RunSettings): boolean =>
  divergence !== undefined || keepsBest === true;

/** Whether a fault can be an island's. Islands that one command has started share their machine and settings. */
export const blamesIslands = ({ settings: { open, expectedIslands }, state }: Run): boolean =>
  open !== undefined && (open.expectsOthers || expectedIslands > 1 || state.islands.all.size > 1);

/** Whether each island may validate on data that no other has. */
export const validatesOwnData = ({ evaluation, open }: RunSettings): boolean =>
  evaluation.own === true || open?.hasOwnValidation === true;

/** Whether the host sees only sums of updates. */
export const hidesUpdates = ({ outer }: RunSettings): boolean =>
  (outer.secureAggregation ?? outer.differentialPrivacy) !== undefined;

/** Whether the host sees only the sum of the sites' validation results. */
export const masksScores = ({ outer, evaluation }: RunSettings): boolean =>
  evaluation.own === true && outer.secureAggregation !== undefined;

/** Whether islands validate on arrival. Sites reveal no further result under client sampling or a privacy mechanism. */
export function asksArrivals(run: Run): boolean {
  const { divergence, evaluation, outer, open } = run.settings;
  if (divergence === undefined || evaluation.parts === 0 || outer.sampling !== undefined) return false;
  if (validatesOwnData(run.settings) && (divergence.isNoisy || hidesUpdates(run.settings))) return false;
  return blamesIslands(run) || open?.hasOwnValidation === true;
}

/** Notes the islands of the merge that was just counted. */
export function noteMerge(tx: Transition, updates: readonly MergedUpdate[]): void {
  if (!ranksModels(tx.settings)) return;
  const { merges } = tx.state;
  const { failedIslands = [] } = watchOf(tx);
  const stillFailed = failedIslands.filter(
    (name) => !updates.some(({ island, weight }) => island === name && weight > 0),
  );
  if (tx.settings.open !== undefined && stillFailed.length < failedIslands.length)
    changeWatch(tx, { failedIslands: stillFailed });
  const merged = updates.filter(({ weight }) => weight > 0);
  const norms = merged.map(({ length = 0 }) => length);
  const factors = norms.includes(0) ? [] : normFactors(norms, tx.settings.outer.normBound);
  for (const [i, { island }] of merged.entries()) {
    const { merges: [first = merges] = [], clipped = 0 } = conductOf(tx.islandOf(island));
    changeConduct(tx, island, {
      merges: [isDiscarded(tx.state, first) ? merges : first, merges],
      ...((factors[i] ?? 1) < 1 && { clipped: clipped + 1 }),
    });
  }
}

/** The islands whose updates have entered the model after this merge count, in the order of their arrival. */
export function mergedSince(state: RunState, merges: number): readonly Island[] {
  const isMerged = ({ conduct }: Island): boolean =>
    conduct?.merges !== undefined && conduct.merges[1] > merges && !isDiscarded(state, conduct.merges[1]);
  return allIslands(state.islands)
    .filter(isMerged)
    .toSorted((a, b) => conductOf(a).joinIndex - conductOf(b).joinIndex);
}

/** Whether the baseline holds updates of an island. */
export function isProven(run: Run, island: Island): boolean {
  const [first] = conductOf(island).merges ?? [];
  return first !== undefined && first <= (watchOf(run).best?.merges ?? 0) && !isDiscarded(run.state, first);
}

/** Whether two islands cannot be one machine: they have different invitations, or were there at the same time. */
export function areIndependent(one: Island, other: Island): boolean {
  const [a, b] = [conductOf(one), conductOf(other)];
  const overlap = a.joinIndex < (b.leaveIndex ?? Infinity) && b.joinIndex < (a.leaveIndex ?? Infinity);
  return one.key !== other.key && (one.invitation !== other.invitation || overlap);
}

export const namesOf = (islands: readonly Island[]): readonly string[] => islands.map(({ name }) => name);
