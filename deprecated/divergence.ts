/** The functions of `src/coordinator/core/divergence.ts` whose released parameters the product no longer uses. */

import { judgeValidation as judge, saveCandidate as save } from '../src/coordinator/core/faults/index.ts';
import type { ValidatedModel } from '../src/coordinator/core/faults/state.ts';
import type { Transition } from '../src/coordinator/core/transition.ts';
import { hasOverflowed as overflowed } from '../src/coordinator/core/validation/evaluation.ts';
import type { Evaluation } from '../src/coordinator/core/validation/evaluation-state.ts';

export {
  describeDivergence,
  judgeDeparture,
  resumeAfterDivergence,
  rolledBack,
} from '../src/coordinator/core/faults/index.ts';

/** @deprecated Pass the evaluation to `saveCandidate` of `faults/index.ts`. */
export function saveCandidate(tx: Transition): void {
  if (tx.state.evaluation !== null) save(tx, tx.state.evaluation);
}

/** @deprecated Use `hasOverflowed` of `validation/evaluation.ts`, which counts the evaluators itself. */
export const hasOverflowed = (tx: Transition, evaluation: Evaluation, _countEvaluators?: () => number): boolean =>
  overflowed(tx, evaluation);

/** @deprecated Use `judgeValidation` of `faults/index.ts`, which takes the evaluators from the evaluation. */
export const judgeValidation = (
  tx: Transition,
  evaluation: Evaluation,
  result: Pick<ValidatedModel, 'loss' | 'accuracy' | 'sourceLosses'> | null,
  _witness?: string,
): void => judge(tx, evaluation, result);

type Ranked = Pick<ValidatedModel, 'loss'> & { readonly medianLoss?: number };

/** @deprecated Models are ranked by the evaluators' votes. Compares two by their loss, unless their medians differ. */
export function isBetter(model: Ranked, than: Ranked): boolean {
  const [own, other] = [model.medianLoss ?? model.loss, than.medianLoss ?? than.loss];
  return Math.abs(own - other) <= 0.05 * other ? model.loss < than.loss : own < other;
}
