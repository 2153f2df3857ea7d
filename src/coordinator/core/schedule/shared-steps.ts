import { roundStepsOf } from '../merge/merge-rates.ts';
import type { RunSettings, RunState } from '../state.ts';
import type { Transition } from '../transition.ts';

/**
 * The step of a run whose islands share a fixed number of batches. It counts merged batches per planned island, so it
 * advances faster with more islands than planned, and more slowly with fewer.
 */

export const sharesSteps = ({ work }: RunSettings): boolean => work?.totalSteps !== undefined;

/** The run's step, with its fraction. It reaches the last step only with the last batch. */
export function sharedProgress({ settings, state }: Transition, doneSteps: number): number {
  if (doneSteps >= settings.work!.totalSteps!) return settings.steps;
  // The step was rounded up if the run had ended before it was extended.
  return Math.max(state.fragments[0]!.runStep, doneSteps / settings.expectedIslands);
}

/** Each island's steps in a round that no measured plan covers. */
export function sharedRoundSteps(settings: RunSettings, { islands, phase }: RunState, runStep: number): number {
  if (runStep < settings.outer.startSteps) return 1;
  const count = phase === 'gathering' ? settings.expectedIslands : Math.max(1, islands.training.size);
  return roundStepsOf(settings, runStep, count);
}

/** The run's step once every training island has taken `innerSteps` more. */
export function endOfSharedRound(tx: Transition, doneSteps: number, innerSteps: number): number {
  return Math.ceil(sharedProgress(tx, doneSteps + innerSteps * Math.max(1, tx.state.islands.training.size)));
}
