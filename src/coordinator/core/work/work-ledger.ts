import { type BatchRange, countBatches, joinRanges, type Ranges } from '../../../exchange/protocol/ranges.ts';
import { emptyMap, entryOf, valuesOf } from '../persistent-map.ts';
import type { MergedUpdate, RunSettings, RunState } from '../state.ts';
import type { AssignedWork, WorkState } from './work-state.ts';

/** Accounts for the batches of a run: free, assigned or merged. `assign-work.ts` decides which island gets how many. */

/** The ledger of a run that has merged the first `doneSteps` batches. */
export const newWork = (doneSteps = 0): WorkState => ({
  next: doneSteps,
  free: [],
  leases: emptyMap,
  late: emptyMap,
  waiting: emptyMap,
  doneSteps,
});

export const assignedWorkOf = ({ work }: Pick<RunState, 'work'>, island: string): AssignedWork | undefined =>
  work && entryOf(work.leases, island);

/** Whether an island's pending update was requested before the last merge. */
export function isFromEarlierRound({ fragments }: RunState, island: string): boolean {
  const { version, late } = fragments[0]!;
  return late !== undefined && (entryOf(late, island)?.version ?? version) < version;
}

/** The assigned work on which an island has trained its pending update. */
export const workOfUpdate = (state: RunState, island: string): AssignedWork | undefined =>
  entryOf(state.work![isFromEarlierRound(state, island) ? 'late' : 'leases'], island);

/** How many of the first assigned batches the merge of this update completes. */
export const completedSteps = (assigned: AssignedWork | undefined, { steps, weight }: MergedUpdate): number =>
  assigned !== undefined && weight > 0 ? Math.min(steps, countBatches(assigned.ranges)) : 0;

export const doneStepsAfter = (state: RunState, updates: readonly MergedUpdate[]): number =>
  updates.reduce(
    (sum, update) => sum + completedSteps(workOfUpdate(state, update.island), update),
    state.work!.doneSteps,
  );

/** The batches that the run still needs and no island holds. */
export const unassignedSteps = ({ work: settings }: RunSettings, { next, free, skippedSteps = 0 }: WorkState): number =>
  Math.max(0, (settings?.totalSteps ?? Number.POSITIVE_INFINITY) + skippedSteps - next + countBatches(free));

export const withFreed = (work: WorkState, ranges: Ranges): WorkState =>
  ranges.length === 0 ? work : { ...work, free: joinRanges([...work.free, ...ranges].sort(([a], [b]) => a - b)) };

export function withoutAssignedWork(work: WorkState): WorkState {
  const assigned = [...valuesOf(work.leases), ...valuesOf(work.late)].flatMap(({ ranges }) => ranges);
  return { ...withFreed(work, assigned), leases: emptyMap, late: emptyMap };
}

/** Takes the earliest unassigned batches for each count in turn, so that an epoch ends as soon as it can. */
export function takeBatches(
  work: WorkState,
  counts: readonly number[],
): { readonly work: WorkState; readonly taken: readonly Ranges[] } {
  const stack = work.free.toReversed();
  let { next } = work;
  const taken = counts.map((count) => {
    const ranges: BatchRange[] = [];
    for (let missing = count; missing > 0;) {
      const [first, length] = stack.pop() ?? [next, missing];
      const used = Math.min(length, missing);
      if (used < length) stack.push([first + used, length - used]);
      ranges.push([first, used]);
      next = Math.max(next, first + used);
      missing -= used;
    }
    return ranges;
  });
  return { work: { ...work, next, free: stack.reverse() }, taken };
}

/** Adds merged batches in whose place an island has trained on other data. */
export const withSubstituted = (before: WorkState['substituted'], ranges: Ranges): WorkState['substituted'] =>
  ranges.reduce(
    (sum, [first, count]) => ({ steps: (sum?.steps ?? 0) + count, first: Math.min(sum?.first ?? first, first) }),
    before,
  );
