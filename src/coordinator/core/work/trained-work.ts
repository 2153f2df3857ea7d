import { emptyMap, entriesOf, entryOf, valuesOf, withEntry } from '../persistent-map.ts';
import { type MergedUpdate, type RunState, runStepOf } from '../state.ts';
import type { Transition } from '../transition.ts';
import type { MergedWork } from './work-state.ts';

/** The work that is in the model: merged, and not undone by a rollback. */
export interface TrainedWork extends MergedWork {
  /** By name. Work that version 0.4.0 or earlier merged is missing. */
  readonly islands: readonly (MergedWork & { readonly name: string })[];
  /** Set if the coordinator assigns the work. */
  readonly order?: {
    /** The batches of the data order up to the first that is not known to be merged. */
    readonly completeSteps: number;
    /** The batches that are known to be merged. */
    readonly distinctSteps: number;
    /** Merged steps on data that the coordinator did not assign. */
    readonly unassignedSteps: number;
    /** Batches that were skipped after loss spikes. */
    readonly skippedSteps?: number;
  };
}

const fragmentsOf = (state: RunState): number => state.fragments.filter(({ isMomentum }) => isMomentum !== true).length;

/** The earliest versions did not count steps. Every shard is then assumed to have kept up with the run. */
export const mergedStepsOf = (state: RunState): number =>
  state.mergedSteps === undefined
    ? runStepOf(state) * state.islands.byShard.size
    : Math.round(state.mergedSteps / fragmentsOf(state));

/** Linear in the number of islands. */
export function trainedWorkOf(state: RunState): TrainedWork {
  const { work, mergedTokens, mergedByIsland = emptyMap } = state;
  const [fragments, steps] = [fragmentsOf(state), mergedStepsOf(state)];
  const islands = entriesOf<MergedWork>(mergedByIsland).map(([name, own]) => ({
    name,
    steps: Math.round(own.steps / fragments),
    tokens: Math.round(own.tokens / fragments),
  }));
  const trained = { steps, tokens: Math.round(mergedTokens), islands };
  if (work === undefined) return trained;
  const assigned = [...valuesOf(work.leases), ...valuesOf(work.late)].flatMap(({ ranges }) => ranges);
  const completeSteps = [...work.free, ...assigned].reduce(
    (min, [first]) => Math.min(min, first),
    work.skippedSteps ? 0 : (work.substituted?.first ?? work.next),
  );
  const distinctSteps = work.doneSteps - (work.substituted?.steps ?? 0);
  const unassignedSteps = Math.max(0, steps - distinctSteps);
  return {
    ...trained,
    order: {
      completeSteps,
      distinctSteps,
      unassignedSteps,
      ...(work.skippedSteps && { skippedSteps: work.skippedSteps }),
    },
  };
}

/** Adds the updates of a merge to their islands' totals. */
export function countByIsland(tx: Transition, updates: readonly MergedUpdate[]): void {
  let totals = tx.state.mergedByIsland ?? emptyMap;
  for (const { island, steps, tokens } of updates) {
    if (steps === 0) continue;
    const before = entryOf(totals, island) ?? { steps: 0, tokens: 0 };
    totals = withEntry(totals, island, { steps: before.steps + steps, tokens: before.tokens + tokens });
  }
  tx.update({ mergedByIsland: totals });
}
