import { ALONE, type Exchange } from './exchange.ts';
import { clusterLoss, gapOf, tokensFor } from './loss.ts';
import { obstaclesOf } from './obstacles.ts';
import { type FoundPlan, fullTokensPerS, type IslandGroup, islandsIn, planWith, type Question } from './plan.ts';
import { islandSubsets } from './subsets.ts';

const EXCHANGES: readonly Exchange[] = (['star', 'butterfly'] as const).flatMap((topology) =>
  (['int4', 'int2'] as const).flatMap((codec) => [
    { kind: 'rounds', fragments: 1, codec, topology } as const,
    { kind: 'delayed', fragments: 1, codec, topology } as const,
    ...[4, 8, 16, 32].map((fragments) => ({ kind: 'decoupled', fragments, codec, topology }) as const),
  ]),
);
/** Multiples of the default number of inner steps (H) to try. */
const INNER_STEP_FACTORS = [1, 2, 4, 8, 16, 32] as const;

/** Butterfly all-reduce needs direct connections between islands, so it must be at least 5 % better. */
const BUTTERFLY_PENALTY = 1.05;

/** Default deadline of one year. Without it, the cheapest plan is often a single island that takes years. */
export const DEFAULT_DEADLINE_S = 365 * 86_400;

/**
 * Searches all settings and subsets of the islands. Plans are ranked by feasibility, then by meeting the deadline, then
 * by the goal adjusted for loss. If none meets the deadline, the fastest wins.
 *
 * More islands, more bandwidth or a later deadline only add candidates, and candidates are scored independently, so the
 * result never gets worse.
 *
 * @returns undefined if the target loss is unreachable at this model size
 */
export const findPlan = (question: Question): FoundPlan | undefined => bestOf(question, islandSubsets(question));

/** The fastest plan, regardless of its loss. */
export const findFastestPlan = (question: Question): FoundPlan | undefined => findPlan({ ...question, deadlineS: 0 });

/** The best plan among the given subsets of islands. */
export function bestOf(question: Question, parts: readonly (readonly IslandGroup[])[]): FoundPlan | undefined {
  let best: { readonly plan: FoundPlan; readonly scores: Scores } | undefined;
  for (const groups of parts) {
    if (best !== undefined && cannotBeat(question, groups, best.scores)) continue;
    const isAlone = islandsIn(groups) === 1;
    for (const exchange of isAlone ? [ALONE] : EXCHANGES)
      for (const stretch of isAlone ? [1] : INNER_STEP_FACTORS) {
        const plan = planWith(question, groups, exchange, stretch);
        if (plan === undefined) continue;
        const scores = scoresOf(question, plan);
        if (best === undefined || isLess(scores, best.scores)) best = { plan, scores };
      }
  }
  return best?.plan;
}

/** Compared lexicographically; lower is better. */
type Scores = readonly [impossible: number, late: number, amount: number, timeS: number];

export function scoresOf(question: Question, plan: FoundPlan): Scores {
  const { goal, deadlineS = DEFAULT_DEADLINE_S } = question;
  const impossible = Number(obstaclesOf(question, plan).length > 0);
  if (plan.calendarS > deadlineS) return [impossible, 1, plan.calendarS, plan.gap.likely];
  const amount = { time: plan.calendarS, cost: plan.cost, carbon: plan.gCO2e }[goal];
  const times = (plan.exchange.topology === 'butterfly' ? BUTTERFLY_PENALTY : 1) / tokenEfficiency(question, plan);
  // Plans with equal cost or emissions (for example zero) are ranked by training time.
  return [impossible, 0, amount * times, plan.calendarS * times];
}

function isLess(scores: Scores, others: Scores): boolean {
  const first = scores.findIndex((score, i) => score !== others[i]);
  return first >= 0 && scores[first]! < others[first]!;
}

/** Whether a subset loses to the best plan even with zero communication time. */
function cannotBeat(question: Question, groups: readonly IslandGroup[], [impossible, late, amount]: Scores): boolean {
  if (impossible === 1 || (late === 0 && question.goal !== 'time') || 'loss' in question.until) return false;
  return question.until.tokens / fullTokensPerS(question.model, groups) > amount;
}

/**
 * Token efficiency of a plan: the share of its tokens that the default settings would need for the same loss; 1 if the
 * target is a loss. The penalty for more islands is excluded, because the user wants to use them.
 */
function tokenEfficiency(
  { model: { parameters, adapter }, until }: Question,
  { gap, islands, exchange }: FoundPlan,
): number {
  if ('loss' in until || exchange.kind === 'alone') return 1;
  const baselineGap = gapOf(
    parameters,
    islandsIn(islands),
    1,
    { codec: 'int4', kind: 'rounds' },
    adapter !== undefined,
  ).likely;
  const loss = clusterLoss(parameters, until.tokens) * (1 + Math.max(0, gap.likely - baselineGap));
  return Math.min(1, tokensFor(parameters, loss) / until.tokens);
}
