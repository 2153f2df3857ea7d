export { NEEDED_QUANTITIES, overlapNotes } from './combine.ts';
export { type Meter, type Outcome, QUANTITIES, type Quantity } from './core/reading.ts';
export { raplFinding } from './machine/rapl.ts';
export { type Held, MeterSet } from './meter-set.ts';
export { MACHINE, openNamedMeter } from './named.ts';
export { readTemplate, templateNames } from './template/load.ts';
export type { Settings } from './template/settings.ts';
