import { reportedLoss } from '../../exchange/protocol/messages.ts';
import { totalProgress } from '../core/membership/membership.ts';
import { allIslands } from '../core/membership/roster.ts';
import { type Island, type RunState, runStepOf } from '../core/state.ts';
import type { RunEnergy } from '../features/energy/run-energy.ts';

/** A sample of the whole run for its time series. Values are cumulative, so any can be a chart's x-axis. */
export interface Totals {
  readonly islands: Iterable<Pick<Island, 'status' | 'progress' | 'past' | 'role'>>;
  readonly runStep: number;
  readonly energy: RunEnergy;
  /** Bytes sent, summed over all islands. */
  readonly sentBytes: number;
  /** Wall-clock time for which the run has been hosted. */
  readonly wallS: number;
}

type Point = readonly [count: number, min: number, max: number, sum: number, last: number];

/** The name of a cost metric. Different currencies are never added. */
export const costName = (currency: string): string => `cost ${currency}`;

/** From this size on, a reported training loss stands for one that is not finite. */
export const NOT_FINITE_LOSS = 1e300;

/** The mean of the islands' latest finite training losses; null if none has reported one. */
export function meanLoss(islands: readonly Pick<Island, 'progress' | 'role' | 'left'>[]): number | null {
  let [sum, count] = [0, 0];
  for (const { progress, role, left } of islands) {
    if (left === 'suspended') continue;
    // The GRPO objective stays near zero, and says nothing about the model's quality.
    const loss = progress === null || role !== undefined ? null : reportedLoss(progress);
    if (loss === null || Math.abs(loss) >= NOT_FINITE_LOSS) continue;
    sum += loss;
    count++;
  }
  return count === 0 ? null : sum / count;
}

/** Metrics by name, in the format of `store/downsample.ts`. `loss` aggregates one value per training island. */
export function runTotals({ islands, runStep, energy, sentBytes, wallS }: Totals): Readonly<Record<string, Point>> {
  let [tokens, training, islandStep] = [0, 0, runStep];
  let loss: Point | undefined;
  for (const island of islands) {
    // Learners train on the tokens that rollout islands generate, so these would count twice.
    if (island.role !== 'rollout') tokens += totalProgress(island)?.tokens ?? 0;
    if (island.status !== 'training') continue;
    training++;
    islandStep = Math.max(islandStep, island.progress?.step ?? 0);
    if (island.progress === null || island.progress.tokens === 0 || island.role !== undefined) continue;
    const own = reportedLoss(island.progress);
    if (own === null || Math.abs(own) >= NOT_FINITE_LOSS) continue;
    const [count, least, greatest, sum] = loss ?? [0, own, own, 0];
    loss = [count + 1, Math.min(least, own), Math.max(greatest, own), sum + own, own];
  }
  const { pv, battery, grid, unallocated } = energy.computeWh;
  const values: Record<string, number> = {
    runStep,
    islandStep,
    tokens,
    training,
    sentBytes,
    wallS,
    energyWh: energy.totalWh,
    sunWh: pv,
    batteryWh: battery,
    gridWh: grid,
    unallocatedWh: unallocated,
    attributionalG: energy.attributionalG,
    counterfactualG: energy.counterfactualG,
  };
  for (const { currency, amount } of energy.cost) values[costName(currency)] = amount;
  const points: Record<string, Point> = loss === undefined ? {} : { loss };
  for (const [name, value] of Object.entries(values)) points[name] = [1, value, value, value, value];
  return points;
}

/** The number of merges of island updates, excluding the extra merges that apply the final weight averaging. */
export const workMergesOf = ({ merges, means = 0 }: RunState): number => merges - means;

/**
 * The traffic per island of data-parallel training on the same work: every step uploads float32 gradients and downloads
 * their sum. Steps that an island skipped, because it was paused, joined late or left early, do not count.
 */
export function dataParallelBytes(state: RunState, trainedParameters: number): number {
  const tokens = allIslands(state.islands)
    .map((island) => totalProgress(island)?.tokens ?? 0)
    .filter((own) => own > 0);
  if (tokens.length === 0) return 0;
  const runStep = runStepOf(state);
  const maxTokens = tokens.reduce((max, own) => Math.max(max, own), 0);
  // If an earlier version began the run, assume that its busiest island trained every step.
  const steps =
    state.mergedSteps === undefined
      ? tokens.reduce((sum, own) => sum + runStep * (own / maxTokens), 0)
      : state.mergedSteps / state.fragments.filter(({ isMomentum }) => isMomentum !== true).length;
  return Math.round(2 * 4 * trainedParameters * Math.min(runStep, steps / tokens.length));
}
