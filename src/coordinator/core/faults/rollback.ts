import { NO_HAND_OVERS } from '../feature-state/hand-over-state.ts';
import { entriesOf, entryOf, mapFrom } from '../persistent-map.ts';
import type { MeasuredSchedule } from '../schedule/schedule-state.ts';
import { type RunSettings, type RunState, runStepOf } from '../state.ts';
import { withoutAssignedWork } from '../work/work-ledger.ts';

/**
 * Returns a run's training progress to a restore point. Everything that accounts for the past stays: islands and their
 * merged rounds, bans, suspensions, time, energy, privacy budgets, and the numbering of versions, checkpoints and validations.
 */

const PROGRESS = [
  'merges',
  'fragments',
  'mergedTokens',
  'mergedSteps',
  'mergedByIsland',
  'clipScale',
  'schedule',
  'work',
  'divergence',
  'lowest',
  'lastLoss',
  'lastRobustLoss',
  'lastLimited',
  'lastSourceLosses',
  'lastAccuracy',
  'lastLossMerges',
  'lastValidation',
] as const satisfies readonly (keyof RunState)[];

/** The part of a run's state that a restore point saves. */
export type TrainingProgress = Pick<RunState, (typeof PROGRESS)[number]>;

export const trainingProgressOf = (state: TrainingProgress): TrainingProgress =>
  Object.fromEntries(PROGRESS.map((key) => [key, state[key]])) as TrainingProgress;

const MAX_ROLLBACKS = 100;

/** The state after a rollback. Like a state that was read from the store, it needs the event `recovered` to continue. */
export function returnedTo(
  { outer }: RunSettings,
  state: RunState,
  point: TrainingProgress,
  reason: string,
  skippedSteps?: number,
): RunState {
  // Every version that an island holds becomes too stale, so it downloads the weights and drops its local progress.
  const skipped = outer.maxStaleness + 1;
  const skippedMerges = skipped * state.fragments.length;
  const merges = state.merges + skippedMerges;
  const returned: RunState = {
    ...state,
    ...trainingProgressOf(point),
    phase: state.phase === 'finished' ? 'interrupted' : state.phase,
    merges,
    means: (state.means ?? 0) + skippedMerges,
    fragments: point.fragments.map(({ late: _, ...fragment }, index) => ({
      ...fragment,
      version: state.fragments[index]!.version + skipped,
      stage: { kind: 'open' },
    })),
    // Undone training counts toward `stop.minutes`.
    trainedMs: Math.max(state.trainedMs, state.mergedAtMs),
    trainingSinceMs: null,
    divergence: { best: point.divergence?.best },
    ...(state.schedule && { schedule: scheduleAt(point.schedule, state.schedule) }),
    handOver: state.handOver && {
      ...NO_HAND_OVERS,
      maxIslands: state.handOver.maxIslands,
      relieved: state.handOver.relieved,
    },
    work: point.work && withoutAssignedWork(point.work),
    evaluation: null,
    checkpoint: null,
    committed: null,
    verification: 'due',
  };
  const rollback = {
    fromStep: runStepOf(state),
    toStep: runStepOf(returned),
    reason,
    keptMerges: point.merges,
    merges,
    ...(skippedSteps !== undefined && { skippedSteps }),
  };
  return { ...returned, rollbacks: [...(state.rollbacks ?? []), rollback].slice(-MAX_ROLLBACKS) };
}

/** The plan and the islands' positions in their data return. Measurements of the islands' speed stay. */
function scheduleAt(saved: MeasuredSchedule | undefined, now: MeasuredSchedule): MeasuredSchedule {
  const never = { atMs: 0, runStep: 0, costMs: 0 };
  const islands = entriesOf(now.islands).map(([name, timing]) => {
    const dataLead = (saved && entryOf(saved.islands, name)?.dataLead) ?? 0;
    return [name, { ...timing, ended: undefined, dataLead }] as const;
  });
  const { plan, validation = never, checkpoint = never } = saved ?? {};
  return { ...now, plan, validation, checkpoint, islands: mapFrom(islands) };
}

/** Whether a rollback has discarded the model that the run had after this many merges. */
export const isDiscarded = ({ rollbacks = [] }: RunState, merges: number): boolean =>
  rollbacks.some((rollback) => rollback.keptMerges < merges && merges < rollback.merges);

/** Whether nothing has been merged since the last rollback. */
export const isRestored = ({ rollbacks, merges }: RunState): boolean => rollbacks?.at(-1)?.merges === merges;
