/**
 * Releases up to 0.7.0 did not record a merge's outer rates, and merged fine-tunes by a rule that is gone. Replaying
 * their merges needs the same bits, so nothing here may change.
 */
import { roundStepsOf } from '../coordinator/core/merge/merge-rates.ts';
import type { MergedUpdate, RunSettings } from '../coordinator/core/state.ts';
import { effectiveIslands, isLone, type OuterRates, PLAIN_AVERAGE } from '../exchange/outer/elastic.ts';
import { isPlainRounds } from '../exchange/outer/settings.ts';
import { rescaledRates } from '../exchange/outer/strategies.ts';

const RULES = {
  muon: { gainExponent: 0.65, maxMomentum: 0.7, maxRate: 1.1 },
  adamw: { gainExponent: 0.35, maxMomentum: 0.2, maxRate: 1.3 },
} as const;
const MOMENTUM_ROUNDS = 32;
const MAX_SHORT_RUN_RATE = 1.4;

function ratesFor(optimizer: keyof typeof RULES, islands: number, rounds = MOMENTUM_ROUNDS, steps = 0): OuterRates {
  if (isLone(islands)) return PLAIN_AVERAGE;
  const { gainExponent, maxMomentum, maxRate } = RULES[optimizer];
  const buildUp = Math.sqrt(Math.min(1, rounds / MOMENTUM_ROUNDS));
  const momentum = maxMomentum * (1 - 1 / islands ** 2) * buildUp;
  const limit = buildUp * maxRate + (1 - buildUp) * MAX_SHORT_RUN_RATE;
  const rate = Math.min(limit, islands ** gainExponent * (1 - momentum));
  const isBoosted = optimizer === 'muon' && steps === 1;
  const boost = isBoosted ? Math.min(2, Math.sqrt(islands)) ** Math.max(0, 1 - rounds / MOMENTUM_ROUNDS) : 1;
  return { rate: Number((boost * rate).toFixed(2)), momentum: Number(momentum.toFixed(2)) };
}

/**
 * The rates of a stored merge that records none.
 *
 * @param today the rates by today's rule, which is unchanged for all other runs
 * @param measuredRounds of the plan that was made with the merge
 */
export function unrecordedRates(
  settings: RunSettings,
  contributions: readonly Pick<MergedUpdate, 'weight'>[],
  today: OuterRates | undefined,
  measuredRounds = Number.POSITIVE_INFINITY,
): OuterRates | undefined {
  const { outer, steps, expectedIslands, work, elasticFineTune } = settings;
  const weights = contributions.map(({ weight }) => weight).filter((weight) => weight > 0);
  const islands = effectiveIslands(weights);
  if (elasticFineTune === undefined || !isPlainRounds(outer) || isLone(islands)) return today;
  const stepsEach = work?.totalSteps === undefined ? steps : work.totalSteps / weights.length;
  const rounds = Math.min(measuredRounds, stepsEach / roundStepsOf(settings, 0, weights.length));
  const merged = ratesFor(elasticFineTune, islands, rounds, Math.round(stepsEach / rounds));
  return rescaledRates(outer, ratesFor(elasticFineTune, expectedIslands), merged);
}
