import { isPlainRounds } from '../../../exchange/outer/settings.ts';
import { entryOf } from '../persistent-map.ts';
import type { RunSettings, RunState } from '../state.ts';
import type { Transition } from '../transition.ts';
import type { RoundPlan } from './schedule-state.ts';

/** Reads the decisions of a measured schedule (`round-plan.ts`) from the run's state. */

/** Whether the run's rounds follow measured times. */
export const isMeasured = ({ outer, measured, rl }: RunSettings): boolean =>
  measured !== undefined && isPlainRounds(outer) && rl !== true;

/** The plan of the round in progress, if it has one. */
export function currentPlan({ measured }: RunSettings, { schedule, fragments }: RunState): RoundPlan | undefined {
  const plan = measured && schedule?.plan;
  const { runStep, nextStep } = fragments[0]!;
  return plan?.runStep === runStep && plan.nextStep === nextStep ? plan : undefined;
}

/** Whether the run's step counts the mean of the islands' steps, so that a straggler's missing steps are made up. */
export const countsMeanSteps = ({ settings, trainedMs }: Transition): boolean =>
  isMeasured(settings) && trainedMs >= settings.measured!.warmUpMs;

/** The mean inner steps of an island in a planned round. */
export const innerStepsOf = ({ innerSteps, runStep, nextStep }: RoundPlan): number => innerSteps ?? nextStep - runStep;

/** The steps with which an island may overlap the merge of a planned round, in which it takes `steps`. */
export const plannedOverlapSteps = ({ overlapMs, roundMs, isOverlapRoundedUp }: RoundPlan, steps: number): number =>
  (isOverlapRoundedUp ? Math.ceil : Math.floor)((steps * overlapMs) / roundMs);

/** Steps by which an island's position in its shard differs from the run's step. */
export const dataLeadOf = ({ schedule }: RunState, island: string): number =>
  (schedule && entryOf(schedule.islands, island)?.dataLead) ?? 0;
