export type { Doubt, DoubtKind } from './anomalies.ts';
export { combined, countedParts, NEEDED_QUANTITIES, overlapNotes, silentParts } from './combine.ts';
export {
  type Meter,
  type Outcome,
  QUANTITIES,
  QUANTITY_UNITS,
  type Quantity,
  type Reading,
  type Unit,
} from './core/reading.ts';
export { machineMeter } from './machine/machine.ts';
export { raplFinding } from './machine/rapl.ts';
export { openMeter, type TemplateMeter } from './meter.ts';
export { type Held, MeterSet, type MeterSetOptions } from './meter-set.ts';
export { MACHINE, openNamedMeter } from './named.ts';
export { readTemplate, templateNames } from './template/load.ts';
export { type MeterTemplate, templateSchema } from './template/schema.ts';
export type { Setting, Settings } from './template/settings.ts';
