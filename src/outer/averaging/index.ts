import type { Fragment } from '../fragments.ts';
import type { Averaging } from '../settings.ts';
import { coordinateMedian, trimmedMean } from './coordinate.ts';
import { geometricMedian } from './geometric-median.ts';
import { helocoMean } from './heloco.ts';
import { krum } from './krum.ts';
import { radialDirectional, weightedMean } from './mean.ts';
import { onwardsMean } from './onwards.ts';
import { eachTensor, type HandedIn, type Rule } from './rule.ts';

/** Every rule by its name in the run file (`outer.averaging`). A new one is a file of this folder, a line here, and its name in `protocol/outer-names.ts`. */
const RULES: Readonly<Record<Averaging, Rule>> = {
  mean: (into, { deltas, shares }) => weightedMean(into, deltas, shares),
  'radial-directional': eachTensor((into, { deltas, shares }, role) =>
    role === 'embedding' ? weightedMean(into, deltas, shares) : radialDirectional(into, deltas, shares),
  ),
  onwards: onwardsMean,
  heloco: helocoMean,
  median: (into, { deltas }) => coordinateMedian(into, deltas),
  'trimmed-mean': (into, { deltas, faulty }) => trimmedMean(into, deltas, faulty),
  krum: (into, { deltas, faulty }) => krum(into, deltas, faulty, 1),
  'multi-krum': (into, { deltas, faulty }) => krum(into, deltas, faulty, deltas.length - faulty),
  'geometric-median': (into, { deltas, shares }) => geometricMedian(into, deltas, shares),
};

/** How a rule is set: which, and the share of islands that it is to survive. */
export interface AveragingRule {
  readonly averaging: Averaging;
  readonly faultyShare: number;
  /** μ of the outer optimizer; 0 when left out. */
  readonly momentum?: number;
}

/** The average of the islands' pseudo-gradients, packed, by a rule. */
export function average(
  fragment: Fragment,
  handedIn: Omit<HandedIn, 'fragment' | 'faulty' | 'momentumDecay'>,
  { averaging, faultyShare, momentum: momentumDecay = 0 }: AveragingRule,
): Float32Array {
  const into = new Float32Array(fragment.elements);
  const count = handedIn.deltas.length;
  const faulty = Math.min(Math.ceil(faultyShare * count), Math.floor((count - 1) / 2));
  RULES[averaging](into, { ...handedIn, fragment, faulty, momentumDecay });
  return into;
}
