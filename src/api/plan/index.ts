export { findPlan } from './choose.ts';
export { DEVICE_NAMES } from './devices.ts';
export { effectiveTokens, FITTED, isTooSmallForLaw, type LossRange, lossRangeOf } from './effective.ts';
export { type DescribedIslands, groupOf, parseIslands } from './islands-file.ts';
export { needsWorkers } from './merge-workers.ts';
export { MAX_DEVICES_PER_MACHINE, type ModelSize, TYPICAL_CONTEXT } from './model-size.ts';
export type { Obstacle } from './obstacles.ts';
export { type FoundPlan, type Goal, islandsIn, MEASURED_NUMBERS_PER_S, type Question } from './plan.ts';
export { judge, type Verdict } from './verdict.ts';
