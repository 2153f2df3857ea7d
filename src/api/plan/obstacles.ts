import { clusterLoss } from './loss.ts';
import { type FoundPlan, fitsOn, fullTokensPerS, type Question } from './plan.ts';

export type Obstacle =
  | { readonly kind: 'memory'; readonly island: string }
  /** The built-in engine cannot train the model. The plan holds for a user's own training loop. */
  | { readonly kind: 'own-loop' }
  /** The plan misses the deadline (default: one year). */
  | { readonly kind: 'late' }
  | { readonly kind: 'waiting'; readonly share: number }
  /** A single island would reach this lower loss in the same time. */
  | { readonly kind: 'alone'; readonly loss: number }
  | { readonly kind: 'host-memory'; readonly bytes: number };

/** Below this goodput, fewer islands or one cluster would do as well. */
const MIN_GOODPUT = 0.5;
/** Memory of the largest common servers, bytes. */
const MAX_HOST_MEMORY_BYTES = 4e12;

/** Reasons why a plan is impractical, apart from the deadline. */
export function obstaclesOf(question: Question, plan: FoundPlan): readonly Obstacle[] {
  const { islands, hostMemoryBytes } = plan;
  const aloneLoss = lossOfOne(question, plan);
  const share = Math.min(...islands.map(({ usefulShare }) => usefulShare));
  return [
    ...islands.flatMap(({ fits, name }) => (fits ? [] : [{ kind: 'memory', island: name } as const])),
    ...(hostMemoryBytes > MAX_HOST_MEMORY_BYTES ? [{ kind: 'host-memory', bytes: hostMemoryBytes } as const] : []),
    ...(share < MIN_GOODPUT ? [{ kind: 'waiting', share } as const] : []),
    ...(plan.exchange.kind !== 'alone' && aloneLoss < plan.loss ? [{ kind: 'alone', loss: aloneLoss } as const] : []),
  ];
}

/** Not among `obstaclesOf`, so that such plans are still ranked by their other obstacles. */
export const needsOwnLoop = ({ islands }: FoundPlan): boolean => islands.some((island) => island.needsOwnLoop);

/** The loss that the fastest single island would reach in the plan's duration. */
function lossOfOne({ model, groups }: Question, { tokens, calendarS }: FoundPlan): number {
  const speeds = groups.map((group) => (fitsOn(model, group) ? fullTokensPerS(model, [{ ...group, count: 1 }]) : 0));
  return clusterLoss(model.parameters, Math.min(tokens, Math.max(...speeds) * calendarS));
}
