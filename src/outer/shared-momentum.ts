import type { Fragment } from './fragments.ts';
import type { MergeRule } from './merge.ts';
import type { OuterSettings } from './settings.ts';

/**
 * Islands may average their inner momentum, more seldom than their parameters (DES-LOC, arXiv 2505.22549). It is one more fragment, behind those of the
 * model: handed in, packed, logged and saved like any other. An island that joins is sent all fragments, and so begins with the momentum of the others.
 */
type Sharing = Pick<OuterSettings, 'fragments' | 'shareMomentumEvery'>;

/** Those of the model, and that of the momentum. */
export const countFragments = ({ fragments, shareMomentumEvery }: Sharing): number =>
  shareMomentumEvery === undefined ? fragments : fragments + 1;

export const isMomentum = ({ fragments }: Partial<Sharing>, fragment: number): boolean => fragment === fragments;

/** Merges of the momentum in so many rounds. As every fragment, it is merged at the last step. */
export const momentumMergesIn = (rounds: number, { shareMomentumEvery }: Sharing): number =>
  shareMomentumEvery === undefined ? 0 : Math.ceil(rounds / shareMomentumEvery);

/** What travels one way in a round, on average. */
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

/** Momentum is averaged, and no step is taken along it. Rules against lies hold for it too; those that look at the outer momentum have none to look at. */
export function mergeRuleOf(outer: MergeRule & Partial<Sharing>, fragment: number): MergeRule {
  if (!isMomentum(outer, fragment)) return outer;
  return { ...outer, optimizer: 'nesterov', rate: 1, momentum: 0, hidesMomentum: true };
}
