/**
 * Simulates one key of a cheating island under the host's challenge rate and accounts. Every step is merged and every
 * check is done at once, which releases payment as early as possible.
 */
import { forfeitOf } from '../../src/coordinator/run/verification/steps/challenge-rate.ts';
import type { StepAccount } from '../../src/coordinator/run/verification/steps/finding.ts';
import type { GradientJudgement } from '../../src/coordinator/run/verification/steps/judge-gradient.ts';
import {
  addChallenge,
  addMerged,
  ensurePeriod,
  isEvading,
  newAccount,
  release,
  settle,
} from '../../src/coordinator/run/verification/steps/step-account.ts';
import type { Random } from '../../src/util/random.ts';

/** The cost of an honest step (electricity and wear) as a share of its payment. Assumed. */
export const COST = 0.6;
const TOKENS_PER_STEP = 1_000;
const MIN_MEAN_STEPS = 100;

/** A way to fake a step. */
export interface Shortcut {
  readonly id: string;
  /** The share of the step's operations that it saves. */
  readonly saved: number;
  /** A check of a faked step is drawn from these. */
  readonly checks: readonly Pick<GradientJudgement, 'verdict' | 'distance' | 'roundingShare'>[];
}

export interface Phase {
  readonly steps: number;
  /** The share of the steps that is faked, which may follow the island's account. */
  readonly faked: number | ((account: StepAccount) => number);
}

export interface Strategy {
  readonly shortcut: Shortcut;
  /** After each phase but the last, the island stays away until it is paid. After the last, it leaves. */
  readonly stays: readonly (readonly Phase[])[];
  /** It claims to have crashed whenever a faked step is challenged, and then stays or changes its key. */
  readonly crashes?: 'stays' | 'leaves';
}

export interface Life {
  readonly steps: number;
  /** In payments for one step. */
  readonly paid: number;
  readonly profit: number;
  readonly isCaughtUnpaid: boolean;
}

export class Simulation {
  readonly #chances: Float64Array;
  /** Entry n is −log of the probability that none of the steps before n is challenged, apart from certain challenges. */
  readonly #hazards: Float64Array;
  readonly #random: Random;

  /** @param chances from `chancesOf` */
  constructor(chances: Float64Array, random: Random) {
    [this.#chances, this.#random, this.#hazards] = [chances, random, new Float64Array(chances.length + 1)];
    for (const [i, chance] of chances.entries())
      this.#hazards[i + 1] = this.#hazards[i]! - Math.log1p(chance < 1 ? -chance : 0);
  }

  /** A key's life ends with its strategy or with a ban. A new key is free, so nothing else is lost. */
  live({ shortcut, stays, crashes }: Strategy): Life {
    const account = newAccount(0);
    let [steps, cost] = [0, 0];
    const end = (isBanned: boolean): Life => {
      if (!isBanned) release(account, true);
      const paid = account.payableTokens / TOKENS_PER_STEP;
      return { steps, paid, profit: paid - cost, isCaughtUnpaid: isBanned && paid === 0 };
    };
    for (const phases of stays) {
      for (const phase of phases)
        for (let left = phase.steps; left > 0;) {
          const faked = typeof phase.faked === 'number' ? phase.faked : phase.faked(account);
          const gap = this.#stepsToChallenge(account.steps);
          const taken = Math.min(gap, left);
          [left, steps, cost] = [left - taken, steps + taken, cost + taken * COST * (1 - faked * shortcut.saved)];
          account.steps += taken;
          ensurePeriod(account);
          if (taken === gap) {
            const forfeitTokens = forfeitOf(this.#chances[account.steps - 1]!, TOKENS_PER_STEP);
            addChallenge(account, { id: '0', island: '', forfeitTokens, isStep: true });
          }
          addMerged(account, taken * TOKENS_PER_STEP);
          if (taken < gap) break;
          const isFake = this.#random.uniform() < faked;
          const { verdict, distance, roundingShare } = shortcut.checks[this.#random.integer(shortcut.checks.length)]!;
          const outcome = !isFake ? 'passed' : crashes === undefined ? verdict : 'lost';
          if (outcome === 'false') return end(true);
          settle(account, '0', outcome, distance, roundingShare);
          if (isEvading(account) || (isFake && crashes === 'leaves')) return end(false);
          release(account, false);
        }
      release(account, true);
    }
    return end(false);
  }

  /** Draws the steps up to and with the next challenged one, by inverse transform sampling. */
  #stepsToChallenge(done: number): number {
    if (this.#chances[done] === 1) return 1;
    const hazard = this.#hazards[done]! - Math.log1p(-this.#random.uniform());
    if (hazard >= this.#hazards.at(-1)!) return Number.POSITIVE_INFINITY;
    let [low, high] = [done, this.#chances.length];
    while (high - low > 1) {
      const middle = (low + high) >> 1;
      if (this.#hazards[middle]! > hazard) high = middle;
      else low = middle;
    }
    return high - done;
  }

  /** The profit for each step sold, over an honest island's. */
  gainOf(strategy: Strategy, lives: number): number {
    let [profit, steps] = [0, 0];
    // The profit of a life of a few steps varies most, so such lives are repeated more often.
    for (let i = 0; i < lives || steps < MIN_MEAN_STEPS * lives; i++) {
      const life = this.live(strategy);
      [profit, steps] = [profit + life.profit, steps + life.steps];
    }
    return profit / steps / (1 - COST);
  }
}
