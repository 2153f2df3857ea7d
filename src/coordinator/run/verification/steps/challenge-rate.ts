/** How often the host challenges an island's steps and compressed updates. */
import { chanceOfCheck, NEWCOMER_RELIABILITY } from '../../../../market/core/verification-rate.ts';

/** With this many challenges, an island that fakes a tenth of its steps is caught with a probability of 98 %. */
const CHALLENGES_PER_HORIZON = 36;
const HORIZON_S = 86_400;
const MAX_CHANCE = 1 / 3;
/**
 * An island may leave at any time, so its n-th step is challenged with a probability of at least c / (n + c). An island
 * that then fakes any share of its work risks c times as much as it saves. Large answers and a good record lower c.
 */
const EARLY_CHALLENGES = { min: 3, max: 10, fullUpToBytes: 40e6 };
const MIN_UPDATE_CHANCE = 0.02;

export interface ChallengeTerms {
  /** The island's steps so far. */
  readonly steps: number;
  /** The mean time of its steps on the host's clock; 0 if unknown. */
  readonly stepS: number;
  readonly runSteps: number;
  readonly answerBytes: number;
  /** The provider's `chanceOfCheck`. */
  readonly providerChance: number;
}

export function stepChallengeChance({ steps, stepS, runSteps, answerBytes, providerChance }: ChallengeTerms): number {
  if (steps === 0) return 1;
  const { min, max, fullUpToBytes } = EARLY_CHALLENGES;
  const distrust = Math.min(1, providerChance / chanceOfCheck(NEWCOMER_RELIABILITY));
  const early = Math.max(min, max * distrust * Math.min(1, fullUpToBytes / answerBytes));
  const horizonSteps = Math.min(runSteps, HORIZON_S / stepS);
  return Math.min(MAX_CHANCE, Math.max(early / (steps + early), CHALLENGES_PER_HORIZON / horizonSteps));
}

/** @param updates the island's compressed updates so far */
export const updateChallengeChance = (updates: number): number => Math.max(MIN_UPDATE_CHANCE, 2 / (updates + 2));

/**
 * The tokens that an unanswered challenge costs. A cheat who "crashes" whenever it is challenged gains 1 / `chance`
 * steps each time, and loses twice that. An honest island loses, on average, twice the steps during which its answer
 * was not yet on disk.
 */
export const forfeitOf = (chance: number, tokensPerStep: number): number => Math.round((2 * tokensPerStep) / chance);
