/**
 * The merge of one fragment: clip the updates' norms, average them, and take the outer optimizer step. Every strategy
 * uses this path. The coordinator decides when to merge and which updates to include.
 */

import { type Floats, loadFloats } from '../../util/floats.ts';
import { type AveragingRule, average } from './average.ts';
import { addChunk, squaresOf } from './codecs/index.ts';
import type { Fragment } from './fragments/fragments.ts';
import { mergedStatistics, splitStatistics, statisticsOffset } from './fragments/statistics.ts';
import { type GlobalFragment, type OuterStep, outerStep, type Target } from './outer-optimizer.ts';
import type { OuterSettings, Weighting } from './settings.ts';
import { NON_ROBUST_RULES } from './up-codecs.ts';

/** Minimum number of updates for a meaningful median. */
const MIN_UPDATES = 3;

/**
 * Norm clipping: scales each Δₘ down to at most a multiple of the median norm (Sun et al., Can You Really Backdoor
 * Federated Learning?, arXiv 1911.07963, section 4). It applies under every averaging rule. Normal updates are far
 * below the bound and are unchanged.
 *
 * @param norms ‖Δₘ‖
 * @param bound the allowed multiple of the median norm
 * @returns a factor for each Δₘ; 1 if it is within the bound
 */
export function normFactors(norms: readonly number[], bound: number): readonly number[] {
  if (norms.length < MIN_UPDATES) return norms.map(() => 1);
  const allowed = bound * median(norms);
  return norms.map((norm) => (norm <= allowed ? 1 : allowed / norm));
}

export function median(values: readonly number[]): number {
  const sorted = values.toSorted((a, b) => a - b);
  const middle = Math.floor(sorted.length / 2);
  return sorted.length % 2 === 1 ? sorted[middle]! : (sorted[middle - 1]! + sorted[middle]!) / 2;
}

/** One island's pseudo-gradient Δₘ = θ − θₘ for a fragment. It may still be encoded. */
export interface PseudoGradient {
  /** The squared L2 norm of the island's update. */
  readonly squares: number;
  /** Adds the island's update, times `scale`, to `sum`. */
  addTo(sum: Float32Array, scale: number): void;
}

export interface Contribution extends PseudoGradient {
  /** See {@link weightOf}. Updates with weight 0 are skipped. */
  readonly weight: number;
}

export interface MergeRule extends Required<AveragingRule>, OuterStep {
  /** Updates are clipped to this multiple of the median norm. */
  readonly normBound: number;
  /** Pass zeros to the averaging rule in place of the outer momentum. */
  readonly hidesMomentum?: true;
}

export const contributionOf = (delta: Float32Array, weight: number): Contribution => ({
  weight,
  squares: squaresOf(delta),
  addTo: (sum, scale) => addChunk(sum, delta, 0, scale),
});

/**
 * Weight of an update (Decoupled DiLoCo, token weights): tokens, or tokens times tokens per step.
 *
 * @param tokens tokens trained on since the island last received the fragment
 * @param steps inner steps since then
 */
export function weightOf(rule: Weighting, tokens: number, steps: number): number {
  if (steps === 0) return 0;
  // Steps may count no tokens (prompt-only batches, skipped steps). A minimal weight lets the round end even if that
  // holds for all islands.
  const counted = Math.max(1, tokens);
  return rule === 'tokens' ? counted : counted * (counted / steps);
}

export type Weighing = Pick<OuterSettings, 'weighting' | 'siteWeights' | 'stalenessDiscount' | 'sampling'>;

/**
 * Final weight of an update: token weight × site weight × staleness discount.
 *
 * @param behind staleness: merges since the version that the island started from
 * @param examples if given, examples × steps replaces the token weight: FedAvg's nₖ, scaled down for a partial round
 */
export function weightInMerge(
  { weighting, siteWeights, stalenessDiscount = 0, sampling }: Weighing,
  {
    island,
    tokens,
    steps,
    behind = 0,
    examples,
  }: {
    readonly island: string;
    readonly tokens: number;
    readonly steps: number;
    readonly behind?: number | undefined;
    readonly examples?: number | undefined;
  },
): number {
  const byWork = examples === undefined ? weightOf(weighting, tokens, steps) : examples * steps;
  // Islands sampled in proportion to their weight are averaged uniformly (Li et al., arXiv 1907.02189, scheme I).
  if (sampling?.by === 'weight') return Math.min(1, byWork);
  const age = (1 + behind) ** -stalenessDiscount;
  return byWork === 0 ? 0 : byWork * siteWeight({ siteWeights }, island) * age;
}

export const siteWeight = ({ siteWeights }: Pick<OuterSettings, 'siteWeights'>, island: string): number =>
  siteWeights !== undefined && Object.hasOwn(siteWeights, island) ? siteWeights[island]! : 1;

/**
 * Clips the updates, averages them to Δ, and applies the outer step to θ. Updates are summed in the given order, so the
 * result is bit-reproducible.
 *
 * @param into output arrays for θ and the optimizer state; allocated if omitted
 * @returns the merged fragment and Δ; `current` and zeros if no update has weight
 */
export function mergeFragment(
  fragment: Fragment,
  current: GlobalFragment,
  contributions: readonly Contribution[],
  rule: MergeRule,
  into?: Target,
): { readonly merged: GlobalFragment; readonly delta: Float32Array } {
  const delta = averageUpdates(fragment, contributions, rule, current.velocity);
  if (delta === undefined) return { merged: current, delta: new Float32Array(fragment.elements) };
  return { merged: stepFragment(fragment, current, delta, rule, into), delta };
}

/**
 * The first half of {@link mergeFragment}: clips the updates and averages them to Δ.
 *
 * @param velocity the outer momentum; loaded into memory only for a rule other than the mean
 * @returns undefined if no update has weight
 */
export function averageUpdates(
  fragment: Fragment,
  contributions: readonly Contribution[],
  rule: MergeRule,
  velocity: Floats,
): Float32Array | undefined {
  const present = contributions.filter(({ weight }) => weight > 0);
  if (present.length === 0) return undefined;
  const momentum =
    rule.averaging === 'mean'
      ? new Float32Array(0)
      : rule.hidesMomentum
        ? new Float32Array(fragment.elements)
        : loadFloats(velocity);
  const hasStatistics = statisticsOffset(fragment) < fragment.elements;
  return (hasStatistics ? pseudoGradientWithStatistics : pseudoGradient)(fragment, present, rule, momentum);
}

/** Applies the outer step to a fragment's parameters. Running statistics move by exactly Δ, without momentum. */
export function stepFragment(
  fragment: Fragment,
  current: GlobalFragment,
  delta: Float32Array,
  step: OuterStep,
  into?: Target,
): GlobalFragment {
  const offset = statisticsOffset(fragment);
  // Computed first, because the step may overwrite θ.
  const statistics = mergedStatistics(fragment, current.parameters, delta);
  const merged = outerStep(current, delta, step, into);
  merged.parameters.set(statistics, offset);
  merged.velocity.fill(0, offset);
  return merged;
}

/** Averages parameters with the run's rule. Running statistics use the mean, unless that rule is robust. */
function pseudoGradientWithStatistics(
  fragment: Fragment,
  contributions: readonly Contribution[],
  rule: MergeRule,
  momentum: Float32Array,
): Float32Array {
  const [parameters, statistics] = splitStatistics(fragment);
  const offset = parameters.elements;
  const whole = new Float32Array(fragment.elements);
  const ofStatistics: Contribution[] = [];
  // To decode each update only once, save its statistics while adding its parameters.
  const ofParameters = contributions.map(
    ({ weight, squares, addTo }): Contribution => ({
      weight,
      squares,
      addTo(sum, scale) {
        addTo(whole.fill(0), 1);
        addChunk(sum, whole.subarray(0, offset), 0, scale);
        ofStatistics.push(contributionOf(whole.slice(offset), weight));
      },
    }),
  );
  whole.set(pseudoGradient(parameters, ofParameters, rule, momentum.subarray(0, offset)));
  const merged = whole.subarray(offset).fill(0);
  if (NON_ROBUST_RULES.has(rule.averaging)) {
    const total = contributions.reduce((sum, { weight }) => sum + weight, 0);
    for (const { addTo, weight } of ofStatistics) addTo(merged, weight / total);
  } else merged.set(pseudoGradient(statistics, ofStatistics, rule, new Float32Array(statistics.elements)));
  return whole;
}

/** Each update's coefficient in the plain mean: its normalized weight times its clipping factor. */
export function scalesOf(
  contributions: readonly { readonly weight: number; readonly length: number }[],
  normBound: number,
): readonly number[] {
  const total = contributions.reduce((sum, { weight }) => sum + weight, 0);
  const factors = normFactors(
    contributions.map(({ length }) => length),
    normBound,
  );
  return contributions.map(({ weight }, m) => (weight / total) * factors[m]!);
}

/**
 * Averages the islands' pseudo-gradients. The plain mean streams one update at a time; other rules hold all of them in
 * memory.
 *
 * @param momentum momentum buffer v of the outer optimizer
 */
export function pseudoGradient(
  fragment: Fragment,
  contributions: readonly Contribution[],
  rule: AveragingRule & Pick<MergeRule, 'normBound'>,
  momentum: Float32Array,
): Float32Array {
  const norms = contributions.map(({ squares }) => Math.sqrt(squares));
  if (rule.averaging === 'mean') {
    const sum = new Float32Array(fragment.elements);
    const scales = scalesOf(
      contributions.map(({ weight }, m) => ({ weight, length: norms[m]! })),
      rule.normBound,
    );
    for (const [m, contribution] of contributions.entries()) contribution.addTo(sum, scales[m]!);
    return sum;
  }
  const total = contributions.reduce((sum, { weight }) => sum + weight, 0);
  const shares = contributions.map(({ weight }) => weight / total);
  const factors = normFactors(norms, rule.normBound);
  const deltas = contributions.map((contribution, m) => {
    const delta = new Float32Array(fragment.elements);
    contribution.addTo(delta, factors[m]!);
    return delta;
  });
  return average(fragment, { deltas, shares, momentum }, rule);
}
