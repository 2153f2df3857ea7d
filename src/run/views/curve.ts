import { costName } from '../../coordinator/api/run-totals.ts';
import { unitOf } from '../../protocol/run-file/job.ts';
import type { Curve, EnergyCurve } from '../../report/api/history.ts';
import { siteClockOf } from '../folder/stored-homes.ts';
import { growth, runSeries, sums } from './run-series.ts';
import type { RunSource } from './run-source.ts';

/** The run's curves in columns. Any cumulative column can be the x-axis. */
export async function curveOf(source: RunSource, points: number): Promise<Curve> {
  // Costs in different currencies are not added. The curve uses the currency that covers the most energy.
  const [cost] = [...(source.now().energy?.cost ?? [])].sort((a, b) => b.wh - a.wh);
  const currency = cost?.currency ?? null;
  const costs = currency === null ? 'cost' : costName(currency);
  const names = ['runStep', 'tokens', 'wallS', 'energyWh', 'attributionalG', 'sentBytes', 'loss', 'validationLoss'];
  const rows = await runSeries(source, [...names, 'agreement', 'correlation', 'outerStep', costs], points);
  const means = (name: string): (number | null)[] =>
    rows.map(({ points: { [name]: point } }) => (point === undefined ? null : point[3] / point[0]));
  const seconds = growth(rows, 'wallS');
  const loss = rows.map((row) => row.points.loss);
  return {
    steps: source.job.stop.steps,
    atS: rows.map(({ atS }) => atS),
    step: sums(rows, 'runStep', 0),
    tokens: sums(rows, 'tokens', 0),
    wallS: sums(rows, 'wallS', 0),
    energyWh: sums(rows, 'energyWh', null),
    gCO2e: sums(rows, 'attributionalG', null),
    cost: currency === null ? rows.map(() => null) : sums(rows, costs, null),
    sentBytes: sums(rows, 'sentBytes', 0),
    loss: means('loss'),
    lossLow: loss.map((point) => point?.[1] ?? null),
    lossHigh: loss.map((point) => point?.[2] ?? null),
    validationLoss: rows.map((row) => row.points.validationLoss?.[4] ?? null),
    tokensPerS: growth(rows, 'tokens').map((tokens, i) => (seconds[i]! > 0 ? tokens / seconds[i]! : null)),
    agreement: means('agreement'),
    correlation: means('correlation'),
    outerStep: means('outerStep'),
    unit: unitOf(source.job),
    currency,
  };
}

export async function energyCurveOf(source: RunSource, points: number): Promise<EnergyCurve> {
  const names = ['sunWh', 'batteryWh', 'gridWh', 'unallocatedWh', 'attributionalG', 'counterfactualG'];
  const rows = await runSeries(source, names, points);
  const clock = siteClockOf(source);
  return {
    startS: clock(source.now().startedAtS ?? rows[0]?.atS ?? 0),
    atS: rows.map(({ atS }) => clock(atS)),
    wh: {
      sun: growth(rows, 'sunWh'),
      battery: growth(rows, 'batteryWh'),
      grid: growth(rows, 'gridWh'),
      unallocated: growth(rows, 'unallocatedWh'),
    },
    attributionalG: growth(rows, 'attributionalG'),
    counterfactualG: growth(rows, 'counterfactualG'),
  };
}
