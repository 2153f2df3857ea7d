import { type AveragingRule, average } from './averaging/index.ts';
import { addChunk, squaresOf } from './codecs/index.ts';
import type { Fragment } from './fragments.ts';
import { normFactors } from './norm-bound.ts';
import { type GlobalFragment, type OuterStep, outerStep, type Target } from './outer-optimizer.ts';
import type { OuterSettings, Weighting } from './settings.ts';
import { mergedStatistics, splitStatistics, statisticsOffset } from './statistics.ts';
import { JUDGES_NOBODY } from './up-codecs.ts';

/** Where one island is with a fragment, as its pseudo-gradient Δₘ = θ − θₘ, which need not be unpacked yet. */
export interface PseudoGradient {
  /** ‖Δₘ‖² */
  readonly squares: number;
  /** sum ← sum + scale · Δₘ */
  addTo(sum: Float32Array, scale: number): void;
}

/** A contribution to a merge. */
export interface Contribution extends PseudoGradient {
  /** Its weight, see {@link weightOf}; contributions of weight 0 are left out. */
  readonly weight: number;
}

export interface MergeRule extends Required<AveragingRule>, OuterStep {
  /** How many times the median length a contribution may have; longer ones are scaled down. */
  readonly normBound: number;
  /** Whether the rule of averaging is shown a momentum of zero, whatever the merges before were. */
  readonly hidesMomentum?: true;
}

/** A contribution from a packed pseudo-gradient. */
export const contributionOf = (delta: Float32Array, weight: number): Contribution => ({
  weight,
  squares: squaresOf(delta),
  addTo: (sum, scale) => addChunk(sum, delta, 0, scale),
});

/**
 * Weight of a contribution (Decoupled DiLoCo, token weights): quantity, or quantity times quality.
 *
 * @param tokens tokens trained on since the island last received the fragment
 * @param steps inner steps since then
 */
export function weightOf(rule: Weighting, tokens: number, steps: number): number {
  if (steps === 0) return 0;
  // Steps in which nothing counted, as all was of prompts or they were skipped, weigh next to nothing; but where all islands have such, the round ends.
  const counted = Math.max(1, tokens);
  return rule === 'tokens' ? counted : counted * (counted / steps);
}

export type Weighing = Pick<OuterSettings, 'weighting' | 'siteWeights' | 'stalenessDiscount' | 'sampling'>;

/**
 * What a contribution counts in a merge: by its work, by what the run says of its island, and by its age.
 *
 * @param behind merges since its base
 */
export function weightInMerge(
  { weighting, siteWeights, stalenessDiscount = 0, sampling }: Weighing,
  {
    island,
    tokens,
    steps,
    behind = 0,
  }: {
    readonly island: string;
    readonly tokens: number;
    readonly steps: number;
    readonly behind?: number | undefined;
  },
): number {
  const byWork = weightOf(weighting, tokens, steps);
  // Who is picked by its weight has had it by that (Li et al., arXiv 1907.02189, scheme I).
  if (sampling?.by === 'weight') return Math.min(1, byWork);
  const age = (1 + behind) ** -stalenessDiscount;
  return byWork === 0 ? 0 : byWork * siteWeight({ siteWeights }, island) * age;
}

export const siteWeight = ({ siteWeights }: Pick<OuterSettings, 'siteWeights'>, island: string): number =>
  siteWeights !== undefined && Object.hasOwn(siteWeights, island) ? siteWeights[island]! : 1;

/**
 * The one merge path: bound the contributions' lengths, average them to Δ, take the outer step on θ. They are added in the
 * order given, so the same order gives the same bits.
 *
 * @param into where θ and what the outer optimizer remembers go; new memory when left out
 * @returns a new fragment, and the Δ that led to it; when no contribution has weight, the same and nothing
 */
export function mergeFragment(
  fragment: Fragment,
  current: GlobalFragment,
  contributions: readonly Contribution[],
  rule: MergeRule,
  into?: Target,
): { readonly merged: GlobalFragment; readonly delta: Float32Array } {
  const present = contributions.filter(({ weight }) => weight > 0);
  if (present.length === 0) return { merged: current, delta: new Float32Array(fragment.elements) };
  const momentum = rule.hidesMomentum ? new Float32Array(fragment.elements) : current.velocity;
  const hasStatistics = statisticsOffset(fragment) < fragment.elements;
  const delta = (hasStatistics ? pseudoGradientWithStatistics : pseudoGradient)(fragment, present, rule, momentum);
  return { merged: stepFragment(fragment, current, delta, rule, into), delta };
}

/** The outer step on a fragment's parameters. Its statistics move by exactly Δ, and gather no momentum. */
export function stepFragment(
  fragment: Fragment,
  current: GlobalFragment,
  delta: Float32Array,
  step: OuterStep,
  into?: Target,
): GlobalFragment {
  const offset = statisticsOffset(fragment);
  // Before the step, which may overwrite θ.
  const statistics = mergedStatistics(fragment, current.parameters, delta);
  const merged = outerStep(current, delta, step, into);
  merged.parameters.set(statistics, offset);
  merged.velocity.fill(0, offset);
  return merged;
}

/** Parameters are averaged by the run's rule; statistics by the weighted mean, or by that rule where it guards against Byzantine islands. */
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
  // Each contribution is decoded once: its statistics are set aside when its parameters are added.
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
  if (JUDGES_NOBODY.has(rule.averaging)) {
    const total = contributions.reduce((sum, { weight }) => sum + weight, 0);
    for (const { addTo, weight } of ofStatistics) addTo(merged, weight / total);
  } else merged.set(pseudoGradient(statistics, ofStatistics, rule, new Float32Array(statistics.elements)));
  return whole;
}

/** What each pseudo-gradient is multiplied with in the plain mean: its share of the weight, and less where it is too long. */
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
 * The average of the islands' pseudo-gradients, packed. The plain mean is added up one contribution at a time, whatever
 * their number; the other rules need all of them at once.
 *
 * @param momentum v of the outer optimizer
 */
export function pseudoGradient(
  fragment: Fragment,
  contributions: readonly Contribution[],
  rule: AveragingRule & Pick<MergeRule, 'normBound'>,
  momentum: Float32Array,
): Float32Array {
  const lengths = contributions.map(({ squares }) => Math.sqrt(squares));
  if (rule.averaging === 'mean') {
    const sum = new Float32Array(fragment.elements);
    const scales = scalesOf(
      contributions.map(({ weight }, m) => ({ weight, length: lengths[m]! })),
      rule.normBound,
    );
    for (const [m, contribution] of contributions.entries()) contribution.addTo(sum, scales[m]!);
    return sum;
  }
  const total = contributions.reduce((sum, { weight }) => sum + weight, 0);
  const shares = contributions.map(({ weight }) => weight / total);
  const factors = normFactors(lengths, rule.normBound);
  const deltas = contributions.map((contribution, m) => {
    const delta = new Float32Array(fragment.elements);
    contribution.addTo(delta, factors[m]!);
    return delta;
  });
  return average(fragment, { deltas, shares, momentum }, rule);
}
