/**
 * The keys of files that have a standard name beside their stored one. Both names keep working, and
 * docs/reference/renamed.md is generated from this file.
 *
 * Parsed files, stored runs and the wire protocol use the old names. Documentation, help, messages and generated files
 * use the standard ones.
 */

export interface Alias {
  /** Where the name is used, such as `run file`. */
  readonly scope: string;
  /** In a file: a dotted key, in which `*` is any list item or column, or `key: value` for a value. */
  readonly old: string;
  readonly standard: string;
}

export const ALIASES = [
  { scope: 'run file', old: 'batch', standard: 'batchSize' },
  { scope: 'run file', old: 'context', standard: 'sequenceLength' },
  { scope: 'run file', old: 'model.width', standard: 'model.hiddenSize' },
  { scope: 'run file', old: 'model.hiddenWidth', standard: 'model.intermediateSize' },
  { scope: 'run file', old: 'model.tied', standard: 'model.tieEmbeddings' },
  { scope: 'run file', old: 'data.heldOut', standard: 'data.validationFraction' },
  { scope: 'run file', old: 'inner.rate', standard: 'inner.learningRate' },
  { scope: 'run file', old: 'inner.adamRate', standard: 'inner.adamLearningRate' },
  { scope: 'run file', old: 'inner.warmUpSteps', standard: 'inner.warmupSteps' },
  { scope: 'run file', old: 'inner.finalShare', standard: 'inner.minLrRatio' },
  { scope: 'run file', old: 'inner.decayShare', standard: 'inner.decayRatio' },
  { scope: 'run file', old: 'inner.recompute', standard: 'inner.gradientCheckpointing' },
  { scope: 'run file', old: 'inner.slowMomentum.share', standard: 'inner.slowMomentum.weight' },
  { scope: 'run file', old: 'inner.differentialPrivacy.noise', standard: 'inner.differentialPrivacy.noiseMultiplier' },
  { scope: 'run file', old: 'outer.rate', standard: 'outer.learningRate' },
  { scope: 'run file', old: 'outer.secondMomentum', standard: 'outer.beta2' },
  { scope: 'run file', old: 'outer.adaptivity', standard: 'outer.epsilon' },
  { scope: 'run file', old: 'outer.faultyShare', standard: 'outer.byzantineFraction' },
  { scope: 'run file', old: 'outer.localShare', standard: 'outer.mixingAlpha' },
  { scope: 'run file', old: 'outer.sampling.share', standard: 'outer.sampling.fraction' },
  { scope: 'run file', old: 'outer.sampling.spare', standard: 'outer.sampling.oversampling' },
  { scope: 'run file', old: 'outer.sampling.by: chance', standard: 'outer.sampling.by: uniform' },
  { scope: 'run file', old: 'outer.differentialPrivacy.noise', standard: 'outer.differentialPrivacy.noiseMultiplier' },
  { scope: 'run file', old: 'rl.heldOut', standard: 'rl.validationFile' },
  { scope: 'run file', old: 'rl.heldOutPrompts', standard: 'rl.validationPrompts' },
  { scope: 'run file', old: 'question', standard: 'analytics' },
  { scope: 'run file', old: 'question.columns.*.deviation', standard: 'analytics.columns.*.std' },
  { scope: 'run file', old: 'energy.plan.trust', standard: 'energy.plan.forecastQuantile' },
  { scope: 'world file', old: 'deal', standard: 'partition' },
  { scope: 'world file', old: 'islands.*.skies', standard: 'islands.*.weatherPatterns' },
  { scope: 'world file', old: 'islands.*.isReached', standard: 'islands.*.reachable' },
  { scope: 'islands file', old: 'islands.*.isReached', standard: 'islands.*.reachable' },
  { scope: 'price file', old: 'busy', standard: 'surgeMultiplier' },
  { scope: 'price file', old: 'doubtful', standard: 'riskMultiplier' },
] as const satisfies readonly Alias[];

export type AliasScope = (typeof ALIASES)[number]['scope'];

export const aliasesOf = (scope: AliasScope): readonly Alias[] => ALIASES.filter((alias) => alias.scope === scope);
