import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../../../util/errors.ts';
import { totalProgress } from '../../core/membership/membership.ts';
import { allIslands } from '../../core/membership/roster.ts';
import type { RunState } from '../../core/state.ts';

/** The noise multiplier is rounded up, so a run that takes all its steps ends slightly below its budget. */
const SPENT_SHARE = 0.99;

/**
 * Checks the DP-SGD budget of a finished run that is to train longer. Without a budget, islands upload empty updates,
 * and outer momentum alone moves the model. A federation gets only a warning, because new sites bring their own budgets.
 *
 * @throws HelioError HELIO-1001 if every island has spent the budget on the host's data
 */
export function checkBudgetToExtend({ inner, data }: Job, state: RunState, say: (sentence: string) => void): void {
  const budget = inner.differentialPrivacy?.epsilon;
  if (budget === undefined) return;
  const used = allIslands(state.islands).flatMap((island) => totalProgress(island)?.epsilon || []);
  const spent = used.filter((epsilon) => epsilon >= SPENT_SHARE * budget).length;
  if (spent === 0) return;
  const where = spent === used.length ? 'every island' : `${spent} of ${used.length} islands`;
  const what = `The privacy budget of ε ${budget} is spent on ${where}, so further steps there would learn nothing.`;
  const remedy = 'Raise inner.differentialPrivacy.epsilon in run.yaml, which weakens the guarantee, or keep the model.';
  if (!data.private && spent === used.length)
    throw new HelioError('HELIO-1001', what, `${remedy} Nothing was changed.`);
  say(`${what} ${remedy}`);
}
