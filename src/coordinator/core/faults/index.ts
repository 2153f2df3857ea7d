/**
 * The entry point of fault handling. The only evidence against an island is measured harm: the same evaluator, on the
 * same data, before and after. Before a merge, an update is only checked for finite values and by its norm
 * (`norm-limit.ts`, `outliers.ts`).
 *
 * 1. Measure: `scores.ts` pairs each evaluator's result with its own result for the baseline.
 * 2. Vote: `verdict.ts` decides whether the model is better, or has a spike.
 * 3. Act: `baseline.ts` makes a better model the baseline, and `recovery.ts` undoes a lasting spike.
 * 4. Isolate: `isolation.ts` finds the island that fails alone, and `suspension.ts` bars it.
 * 5. Deliver: `src/coordinator/run/faults/` chooses the result, and warns of what the votes left undecided.
 *
 * Nothing here acts without `settings.divergence` or `settings.keepsBest`, apart from the norm limit.
 */

export { endsWorse, HOST, judgeHostValidation, judgeValidation, lastVotes, saveCandidate } from './baseline.ts';
export {
  asksArrivals,
  blamesIslands,
  changeConduct,
  conductOf,
  masksScores,
  mergedSince,
  noteMerge,
  ranksModels,
  validatesOwnData,
} from './conduct.ts';
export { MAX_LISTED, markExcluded } from './isolation.ts';
export { maxUpdateNorm, normsWith } from './norm-limit.ts';
export { outlierFactors } from './outliers.ts';
export {
  describeDivergence,
  failedRecoveries,
  isHalted,
  isRecovering,
  judgeDeparture,
  progressAtBest,
  progressAtStart,
  recoverFromSpike,
  resumeAfterDivergence,
  returnedFromSpike,
  rolledBack,
} from './recovery.ts';
export { isDiscarded, isRestored, returnedTo, type TrainingProgress, trainingProgressOf } from './rollback.ts';
export { recordArrivalScore, scoreOf } from './scores.ts';
export { barringSuspension, readmit, suspensionOf, suspensionsOf, usesTaken } from './suspension.ts';
export { hasRisen, hasRisenClearly, mayOverfit, type Vote, wasRuined } from './verdict.ts';
