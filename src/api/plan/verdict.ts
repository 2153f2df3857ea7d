import { bestOf, DEFAULT_DEADLINE_S, findFastestPlan, findPlan } from './choose.ts';
import { exchangeTime, usefulShare } from './exchange.ts';
import { trainedParameters } from './model-size.ts';
import { needsOwnLoop, type Obstacle, obstaclesOf } from './obstacles.ts';
import { type FoundPlan, islandsIn, type Question } from './plan.ts';
import { isPractical, type Remedies, remediesFor, withSpeedup } from './remedies.ts';
import { islandSubsets } from './subsets.ts';

export interface Verdict {
  /** True if several islands finish by the deadline (default: one year), or one island finishes within a day. */
  readonly works: boolean;
  /** Empty if the plan works. */
  readonly obstacles: readonly Obstacle[];
  /** A plan with a higher loss that is more than 10 % faster. */
  readonly sooner: FoundPlan | undefined;
  /** A plan with a lower loss that misses the deadline. */
  readonly lowerLoss: FoundPlan | undefined;
  /** Suggested changes; set if the plan is infeasible. */
  readonly remedies: Remedies | undefined;
  /** The plan with a host that is `times` faster in bandwidth and merging, if that saves more than 10 % of the time. */
  readonly fasterHost: { readonly times: number; readonly plan: FoundPlan } | undefined;
  /** The plan with all islands and its obstacles, if the best plan uses only a subset. */
  readonly allIslands: { readonly plan: FoundPlan; readonly obstacles: readonly Obstacle[] } | undefined;
  /** A plan with at most half the islands that takes at most 50 % longer. */
  readonly fewerIslands: FoundPlan | undefined;
  /** A better butterfly plan, assuming that islands of unknown reachability can connect to each other. */
  readonly ifReached: FoundPlan | undefined;
  /** Share of time spent computing under data-parallel training, which communicates after every step. */
  readonly dataParallelShare: number;
}

const MAX_SPEEDUP = 1_024;

export function judge(question: Question, plan: FoundPlan): Verdict {
  const isLate = plan.calendarS > (question.deadlineS ?? DEFAULT_DEADLINE_S);
  const works = isPractical(question, plan) || isSoonDone(question, plan);
  const withoutDeadline = question.deadlineS === undefined ? plan : findPlan({ ...question, deadlineS: undefined });
  return {
    works,
    obstacles: [
      ...(isLate ? [{ kind: 'late' } as const] : []),
      ...obstaclesOf(question, plan),
      ...(needsOwnLoop(plan) ? [{ kind: 'own-loop' } as const] : []),
    ],
    sooner: isLate ? undefined : ifSooner(plan, findFastestPlan(question)),
    lowerLoss:
      withoutDeadline !== undefined && withoutDeadline.gap.likely < plan.gap.likely - MIN_GAP
        ? withoutDeadline
        : undefined,
    remedies: works ? undefined : remediesFor(question),
    fasterHost: works ? fasterHost(question, plan) : undefined,
    allIslands: allIslands(question, plan),
    fewerIslands: fewerIslands(question, plan),
    ifReached: ifReached(question),
    dataParallelShare: dataParallelShare(question, plan),
  };
}

/** A job that finishes within a day does not need several islands. */
const isSoonDone = (question: Question, plan: FoundPlan): boolean =>
  plan.calendarS <= Math.min(DAY_S, question.deadlineS ?? DEFAULT_DEADLINE_S) &&
  !needsOwnLoop(plan) &&
  obstaclesOf(question, plan).length === 0;
const DAY_S = 86_400;

/** Smallest loss difference worth reporting: 0.5 %. */
const MIN_GAP = 0.005;

const ifSooner = (plan: FoundPlan, other: FoundPlan | undefined): FoundPlan | undefined =>
  other !== undefined && other.calendarS < 0.9 * plan.calendarS ? other : undefined;

/** The smallest host speedup that comes within 10 % of an infinitely fast host. */
function fasterHost(question: Question, plan: FoundPlan): Verdict['fasterHost'] {
  const planAt = (times: number): FoundPlan | undefined => findPlan(withSpeedup(question, 1, times));
  const best = ifSooner(plan, planAt(Number.POSITIVE_INFINITY));
  if (best === undefined) return undefined;
  for (let times = 2; times <= MAX_SPEEDUP; times *= 2) {
    const faster = planAt(times);
    if (faster !== undefined && faster.calendarS < 1.1 * best.calendarS) return { times, plan: faster };
  }
  return undefined;
}

function allIslands(question: Question, plan: FoundPlan): Verdict['allIslands'] {
  if (islandsIn(plan.islands) === islandsIn(question.groups)) return undefined;
  const all = bestOf(question, [question.groups]);
  return all && { plan: all, obstacles: obstaclesOf(question, all) };
}

/** Looks for a plan with at most half the islands: each extra island raises the final loss and may add little speed. */
function fewerIslands(question: Question, plan: FoundPlan): FoundPlan | undefined {
  const maxIslands = islandsIn(plan.islands) / 2;
  const parts = islandSubsets({ ...question, goal: 'time' }).filter((groups) => islandsIn(groups) <= maxIslands);
  const fewer = bestOf({ ...question, goal: 'time', deadlineS: undefined }, parts);
  return fewer !== undefined && fewer.calendarS <= 1.5 * plan.calendarS ? fewer : undefined;
}

function ifReached(question: Question): FoundPlan | undefined {
  if (question.groups.every(({ isReached }) => isReached !== undefined)) return undefined;
  const groups = question.groups.map((group) => ({ ...group, isReached: group.isReached ?? true }));
  const among = findPlan({ ...question, groups });
  return among?.exchange.topology === 'butterfly' ? among : undefined;
}

function dataParallelShare({ model, groups, host }: Question, plan: FoundPlan): number {
  const exchange = { kind: 'rounds', fragments: 1, codec: 'f32' } as const;
  const count = islandsIn(groups);
  const slowestS = Math.max(
    ...groups.map(({ link }) => exchangeTime(trainedParameters(model), count, exchange, link, host).allS),
  );
  const stepS = plan.batchTokens / Math.max(...plan.islands.map(({ tokensPerS }) => tokensPerS));
  return usefulShare(exchange, 1, stepS, slowestS);
}
