import type { Fragment } from './fragments/fragments.ts';
import type { MergeRule } from './merge.ts';
import type { OuterSettings } from './settings.ts';

/**
 * Islands can average their inner optimizer's momentum, less often than their parameters (DES-LOC, arXiv 2505.22549).
 * The momentum is an extra fragment after the model's, and is uploaded, encoded, logged and checkpointed like any
 * other. A joining island downloads all fragments, so it starts with the shared momentum.
 */
type Sharing = Pick<OuterSettings, 'fragments' | 'shareMomentumEvery'>;

/** Number of fragments, including the momentum fragment. */
export const countFragments = ({ fragments, shareMomentumEvery }: Sharing): number =>
  shareMomentumEvery === undefined ? fragments : fragments + 1;

export const isMomentum = ({ fragments }: Partial<Sharing>, fragment: number): boolean => fragment === fragments;

/** Number of momentum merges in `rounds` rounds, including the one at the final step. */
export const momentumMergesIn = (rounds: number, { shareMomentumEvery }: Sharing): number =>
  shareMomentumEvery === undefined ? 0 : Math.ceil(rounds / shareMomentumEvery);

/** Mean bytes per round in one direction. */
export const bytesPerRound = (
  outer: Sharing,
  fragments: readonly Fragment[],
  bytesOf: (fragment: Fragment) => number,
): number =>
  fragments.reduce(
    (sum, fragment) =>
      sum + Math.ceil(bytesOf(fragment) / (isMomentum(outer, fragment.index) ? outer.shareMomentumEvery! : 1)),
    0,
  );

/** The momentum fragment is only averaged (η 1, μ 0), by the run's rule, which is given a zero outer momentum. */
export function mergeRuleOf(outer: MergeRule & Partial<Sharing>, fragment: number): MergeRule {
  if (!isMomentum(outer, fragment)) return outer;
  return { ...outer, optimizer: 'nesterov', rate: 1, momentum: 0, hidesMomentum: true };
}
