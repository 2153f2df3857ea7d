/** Follows one island's commitments in this session, and draws the ones to challenge. */
import type { IslandMessage } from '../../../../exchange/protocol/messages.ts';
import { type Commitment, challengeIdOf } from '../../../../exchange/protocol/step-checks.ts';
import { forfeitOf, stepChallengeChance, updateChallengeChance } from './challenge-rate.ts';
import type { StepAccount } from './finding.ts';
import type { SampledModel } from './sampled-model.ts';
import type { StepTrail } from './step-trail.ts';

export interface ChallengerOptions {
  readonly model: SampledModel;
  /** Uniform in [0, 1), and unpredictable to islands. */
  readonly random: () => number;
  readonly nowS: () => number;
}

/** A longer gap between commitments is a pause, not a step. */
const MAX_STEP_S = 600;
/** Steps that claim no tokens, as after an overflow in float16, are challenged only beyond this number and share. */
const FREE_EMPTY_STEPS = { count: 16, share: 0.02 };

export class Challenger {
  readonly trail: StepTrail;
  readonly #options: ChallengerOptions;
  readonly #pace: { steps: number; seconds: number; atS: number };
  #received: { readonly log: string; readonly count: number } | undefined;
  #emptySteps = 0;

  constructor(trail: StepTrail, options: ChallengerOptions) {
    this.trail = trail;
    this.#options = options;
    this.#pace = { steps: 0, seconds: 0, atS: options.nowS() };
  }

  /** The island's current commitment log, and how many of its entries have arrived. */
  get received(): { readonly log: string; readonly count: number } | undefined {
    return this.#received;
  }

  /** @returns the entries that have not arrived before, by the ID that a challenge of them would have */
  receive({ log, first, entries }: IslandMessage & { readonly kind: 'commitments' }): ReadonlyMap<string, Commitment> {
    const next = this.#received?.log === log ? Math.max(this.#received.count, first) : first;
    const fresh = entries.slice(next - first);
    this.#received = { log, count: next + fresh.length };
    return new Map(fresh.map((commitment, i) => [challengeIdOf(log, next + i), commitment]));
  }

  /**
   * Adds a commitment to the trail and the account.
   * @returns the tokens that a missing answer would cost, if the commitment is drawn for a challenge
   */
  draw(commitment: Commitment, account: StepAccount, providerChance: number): number | undefined {
    const { model, random } = this.#options;
    const isStep = commitment.kind === 'step';
    if (!isStep) this.trail.addUpdate(commitment);
    else if (!this.trail.addStep(commitment, model.objectionTo(commitment))) return undefined;
    const isEmpty = isStep && commitment.tokens === 0;
    if (isEmpty && this.#emptySteps++ < FREE_EMPTY_STEPS.count + FREE_EMPTY_STEPS.share * account.steps)
      return undefined;
    const stepS = this.#pace.seconds / Math.max(1, this.#pace.steps);
    const stepChance = stepChallengeChance({ ...model.terms, steps: account.steps, stepS, providerChance });
    const chance = isStep ? stepChance : updateChallengeChance(account.updates);
    account[isStep ? 'steps' : 'updates']++;
    if (random() >= chance) return undefined;
    const claimedTokens = isStep && !isEmpty ? commitment.tokens : model.tokensPerStep;
    return forfeitOf(stepChance, Math.min(claimedTokens, model.tokensPerStep));
  }

  measurePace(account: StepAccount, steps: number): void {
    const [pace, nowS] = [this.#pace, this.#options.nowS()];
    if (steps === 0) return;
    account.seenAtS = nowS;
    pace.seconds += Math.min(MAX_STEP_S, Math.max(0, nowS - pace.atS));
    Object.assign(pace, { steps: pace.steps + steps, atS: nowS });
  }
}
