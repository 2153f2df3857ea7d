/**
 * The tokens that islands have computed, for reports. Only an island knows its unmerged work, so its count is accepted
 * unless it is far beyond the work that the coordinator has counted for the whole run.
 */
import { maxInnerSteps } from '../../../exchange/outer/settings.ts';
import { totalProgress } from '../membership/membership.ts';
import { entryOf } from '../persistent-map.ts';
import { type Island, type RunSettings, type RunState, runStepOf } from '../state.ts';

/** Leaves room for an honest island whose updates were mostly late or rejected. */
const MAX_WORK_FACTOR = 4;

export interface ComputedTokens {
  readonly tokens: number;
  /** Set if the island's count is implausible. `tokens` then counts only the merged ones. */
  readonly isTokenClaimRejected?: true;
}

export function tokenCounter(
  {
    outer,
    expectedIslands,
    tokensPerStep = Number.POSITIVE_INFINITY,
  }: Pick<RunSettings, 'outer' | 'expectedIslands' | 'tokensPerStep'>,
  state: RunState,
): (island: Island) => ComputedTokens {
  const fragments = state.fragments.filter(({ isMomentum }) => isMomentum !== true);
  const roundSteps =
    Math.max(maxInnerSteps(outer), ...fragments.map(({ maxSteps = 0 }) => maxSteps)) + outer.overlapSteps;
  const undoneSteps = (state.rollbacks ?? []).reduce((sum, { fromStep, toStep }) => sum + fromStep - toStep, 0);
  const runSteps =
    Math.max(state.mergedTokens / tokensPerStep, runStepOf(state)) +
    undoneSteps * Math.max(expectedIslands, state.islands.all.size);
  return (island) => {
    const claimed = totalProgress(island)?.tokens ?? 0;
    // Each connection can end with a round that is not merged.
    const maxTokens = MAX_WORK_FACTOR * (runSteps + island.joins * roundSteps) * tokensPerStep;
    // A rollout island uploads no updates, so merged work says nothing about its tokens.
    if (claimed <= maxTokens || island.role === 'rollout') return { tokens: claimed };
    const merged = state.mergedByIsland && entryOf(state.mergedByIsland, island.name);
    return { tokens: Math.round((merged?.tokens ?? 0) / fragments.length), isTokenClaimRejected: true };
  };
}
