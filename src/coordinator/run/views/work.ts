/** Relates the coordinator's count of merged steps to the run's data and plan. */

import type { IslandView } from '../../../api/schemas/islands.ts';
import type { StepCounts } from '../../../api/schemas/progress.ts';
import { MAX_LISTED_ISLANDS, type Work } from '../../../api/schemas/work.ts';
import { plannedStepsOf } from '../../../exchange/outer/planned-steps.ts';
import { isEndless } from '../../../exchange/protocol/run-file/endless.ts';
import { totalStepsOf, unitOf } from '../../../exchange/protocol/run-file/job.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { runKindOf } from '../../../exchange/protocol/run-file/run-kind.ts';
import { byName } from '../../../util/format.ts';
import { islandOf } from '../../core/membership/roster.ts';
import { type RunState, runStepOf } from '../../core/state.ts';
import { type TrainedWork, trainedWorkOf } from '../../core/work/trained-work.ts';
import type { Ending } from '../../run-server.ts';
import type { BuiltinRun } from '../prepare/prepare-run.ts';

/** A finished run may lack this share of its plan: its last merge does not wait for a late update. */
const TOLERANCE = 0.01;

type Planned = Pick<BuiltinRun, 'job'> & Partial<Pick<BuiltinRun, 'targets'>>;

export interface MergedSoFar extends TrainedWork {
  readonly runStep: number;
  /** The run was resumed with other batches, so its steps form no epochs. */
  readonly isReordered?: boolean;
  readonly shardOf: (island: string) => number | undefined;
}

export const mergedIn = (state: RunState): MergedSoFar => ({
  ...trainedWorkOf(state),
  runStep: runStepOf(state),
  isReordered: state.dataOrder === 'changed',
  shardOf: (island) => islandOf(state.islands, island)?.shard,
});

/** Federated analytics and reinforcement learning make no passes over training data, and count only the run's step. */
export function countedSteps(job: Job, mergedSteps: number): StepCounts['work'] {
  const { name } = runKindOf(job);
  if (name === 'analytics' || name === 'rl') return undefined;
  return { steps: mergedSteps, plannedSteps: isEndless(job.stop.steps) ? null : plannedStepsOf(job) };
}

/** Adds each island's work that is in the model. */
export function withMergedWork(
  islands: readonly IslandView[],
  work: Pick<Work, 'tokens' | 'islands'> | undefined,
): readonly IslandView[] {
  if (work === undefined || work.tokens === 0 || work.islands.length === 0) return islands;
  const listed = new Map(work.islands.map((each) => [each.island, each]));
  return islands.map((view) => {
    if (!listed.has(view.island) && listed.size >= MAX_LISTED_ISLANDS) return view;
    const { steps = 0, tokens = 0 } = listed.get(view.island) ?? {};
    return { ...view, merged: { steps, tokens, share: Math.min(1, tokens / work.tokens) } };
  });
}

/**
 * @param status undefined while the run continues
 * @returns undefined where {@link countedSteps} does
 */
export function workOf({ job, targets }: Planned, merged: MergedSoFar, status?: Ending['status']): Work | undefined {
  const { steps, tokens } = merged;
  const plannedSteps = countedSteps(job, steps)?.plannedSteps;
  if (plannedSteps === undefined) return undefined;
  const isDpSgd = job.inner.differentialPrivacy !== undefined;
  const counted = job.data.private || merged.isReordered ? undefined : targets;
  // A DP-SGD step samples at most its whole shard.
  const epochSteps = counted ? Math.max(counted.perEpoch / counted.perStep, isDpSgd ? job.islands : 0) : null;
  const epochsIn = (some: number | null): number | null =>
    some === null || epochSteps === null ? null : some / epochSteps;
  // DP-SGD's samples vary in size, and are empty once the privacy budget is spent.
  const epochsOf = (part: Pick<Work, 'steps' | 'tokens'>): number | null =>
    isDpSgd && counted ? part.tokens / counted.perEpoch : epochsIn(part.steps);
  const plannedEpochs = epochsIn(plannedSteps);
  const coverage = epochSteps === null ? null : coverageOf(job, merged, epochSteps);
  const metOtherRule = merged.runStep < job.stop.steps || tokens >= (job.stop.tokens ?? Number.POSITIVE_INFINITY);
  // Client sampling visits the shards unevenly by design.
  const dataShare = coverage === null || job.outer.sampling ? 1 : coverage.max / Math.min(1, plannedEpochs ?? 1);
  const doneShare = plannedSteps === null ? 1 : Math.min(steps / plannedSteps, dataShare);
  return {
    steps,
    tokens,
    epochs: epochsOf(merged),
    unit: unitOf(job),
    plannedSteps,
    plannedEpochs,
    isEpochEstimated: epochSteps !== null && targets?.isEstimated === true,
    isShort:
      status === 'finished'
        ? !metOtherRule && doneShare < 1 - TOLERANCE
        : status !== undefined && steps < (plannedSteps ?? 0),
    coverage,
    islands: merged.islands
      .toSorted((a, b) => b.steps - a.steps || byName(a.name, b.name))
      .slice(0, MAX_LISTED_ISLANDS)
      .map(({ name, steps, tokens }) => ({ island: name, steps, tokens, epochs: epochsOf({ steps, tokens }) })),
  };
}

function coverageOf(job: Job, { steps, islands, order, shardOf }: MergedSoFar, epochSteps: number): Work['coverage'] {
  const shareOf = (some: number): number => (some > epochSteps - 1e-6 ? 1 : some / epochSteps);
  if (order?.unassignedSteps === 0 && order.skippedSteps === undefined) return null;
  if (order !== undefined) {
    // Each record is in at most one batch per epoch. At worst, the batches hold the same records in every epoch.
    const { completeSteps, distinctSteps } = order;
    const length = Math.max(steps, totalStepsOf(job)) + (order.skippedSteps ?? 0);
    const [whole, rest] = [Math.floor(length / epochSteps), length % epochSteps];
    const inWhole = whole === 0 ? 0 : (distinctSteps - rest) / whole;
    const min = shareOf(Math.max(completeSteps, distinctSteps / (whole + 1), inWhole));
    return { cause: order.unassignedSteps > 0 ? 'unassigned-steps' : 'loss-spike', min, max: shareOf(steps) };
  }
  const byShard = new Map<number, number>();
  for (const island of islands) {
    const shard = shardOf(island.name);
    if (shard !== undefined) byShard.set(shard % job.islands, (byShard.get(shard % job.islands) ?? 0) + island.steps);
  }
  // Steps beyond one pass over a shard repeat its records. Any other step may have, so there is no lower bound.
  const repeated = [...byShard.values()].reduce((sum, own) => sum + Math.max(0, own - epochSteps / job.islands), 0);
  return { cause: 'fixed-shards', min: 0, max: shareOf(steps - repeated) };
}
