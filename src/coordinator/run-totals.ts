import { toldLoss } from '../protocol/messages.ts';
import { totalProgress } from './membership.ts';
import type { RunEnergy } from './run-energy.ts';
import type { Island, RunState } from './state.ts';

/** The run as a whole at a moment, as it is kept in its series: sums since it began, so that any of them can be the x-axis of a curve. */
export interface Totals {
  readonly islands: Iterable<Pick<Island, 'status' | 'progress' | 'past'>>;
  readonly runStep: number;
  readonly energy: RunEnergy;
  /** Of all islands. */
  readonly sentBytes: number;
  /** For how long it was hosted. */
  readonly wallS: number;
}

type Point = readonly [count: number, min: number, max: number, sum: number, last: number];

/** What it cost, by currency: they are never added. */
export const costName = (currency: string): string => `cost ${currency}`;

/** Of what islands say of their newest batches; null where none says it. */
export function meanLoss(islands: readonly Pick<Island, 'progress'>[]): number | null {
  let [sum, count] = [0, 0];
  for (const { progress } of islands) {
    const loss = progress === null ? null : toldLoss(progress);
    if (loss === null) continue;
    sum += loss;
    count++;
  }
  return count === 0 ? null : sum / count;
}

/** Metrics by name, as `store/downsample.ts` takes them. The loss is one value of each island that trains. */
export function runTotals({ islands, runStep, energy, sentBytes, wallS }: Totals): Readonly<Record<string, Point>> {
  let [tokens, training] = [0, 0];
  let loss: Point | undefined;
  for (const island of islands) {
    tokens += totalProgress(island)?.tokens ?? 0;
    if (island.status !== 'training') continue;
    training++;
    if (island.progress === null || island.progress.tokens === 0) continue;
    const own = toldLoss(island.progress);
    if (own === null) continue;
    const [count, least, greatest, sum] = loss ?? [0, own, own, 0];
    loss = [count + 1, Math.min(least, own), Math.max(greatest, own), sum + own, own];
  }
  const { pv, battery, grid, unallocated } = energy.computeWh;
  const values: Record<string, number> = {
    runStep,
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

/** Merges of islands' work: the mean that a run ends with is none. */
export const workMergesOf = ({ merges, means = 0 }: RunState): number => merges - means;
