import type { ExplainedStatus } from '../../exchange/protocol/status.ts';
import { integer } from '../../util/format.ts';
import { isOver, type RunState, runStepOf } from '../core/state.ts';

/** The reason in the status of a run that waits for the verdicts on its rented islands' work. */
export const RUN_VERIFIES = 'run-verifies';

/** Set while a run waits for verification, or repeats the steps that a rollback has discarded. */
export function verificationStatusOf(state: RunState): ExplainedStatus | undefined {
  const { phase, verification, rollbacks } = state;
  if (phase === 'concluding' && verification === 'running') {
    const what =
      'The work of rented islands is being verified, which can take hours for a large model. The run then finishes, or trains false work again. A restart of the host loses nothing.';
    return { state: phase, reason: RUN_VERIFIES, next: { what, atS: null }, fix: null };
  }
  const rollback = rollbacks?.at(-1);
  if (rollback === undefined || isOver(phase)) return undefined;
  const { fromStep, toStep, reason, merges, skippedSteps = 0 } = rollback;
  const areSpent = runStepOf(state) >= fromStep;
  if (areSpent && state.merges > merges) return undefined;
  const again = `It trains those steps again${skippedSteps > 0 ? ' on the next batches' : ''}.`;
  const next = areSpent && fromStep > toStep ? 'Those steps still count toward stop.steps.' : again;
  const then = state.islands.training.size === 0 ? 'It continues when an island joins.' : next;
  const what = `The run returned from step ${integer(fromStep)} to step ${integer(toStep)}: ${reason}. ${then}`;
  return { state: phase, reason: `run-${phase}`, next: { what, atS: null }, fix: null };
}
