/** Pure energy and carbon accounting. Attributional and counterfactual emissions are never summed. */

export { estimateEnergy } from './cpu-estimate.ts';
export {
  accountAfter,
  flowsOf,
  gridStep,
  type HomeAccount,
  type MeteredStep,
  openAccount,
  withMeter,
} from './home-account.ts';
export { type AverageIntensity, LIFECYCLE_G_PER_KWH, type MarginalIntensity } from './intensity.ts';
export { type BySource, type EnergyInterval, INTERVAL_MS, intervalLine, readInterval, totalOf } from './interval.ts';
export type { MeasuredHome } from './measured-split.ts';
export { networkEnergy, SUSTAINABLE_WEB_DESIGN } from './network.ts';
export { type Flows, type RecordMetadata, sourcesOf, type Tariff } from './record.ts';
export { IntervalRecorder } from './recorder.ts';
export { reportOf } from './report.ts';
export { softwareCarbonIntensity } from './sci.ts';
export { type StoredCarbon, storedAt } from './stored-carbon.ts';
export { drawnWh, type MachineFootprint, NO_TOTALS, sumOfTotals, totalsOfRecord } from './totals.ts';
