/** The GPU jobs that are simulated or calculated. Their speeds are assumed. */

import { stepChallengeChance } from '../../src/coordinator/run/verification/steps/challenge-rate.ts';
import { chanceOfCheck, NEWCOMER_RELIABILITY } from '../../src/market/core/verification-rate.ts';

export interface GpuJob {
  readonly id: string;
  readonly steps: number;
  readonly stepS: number;
  readonly answerBytes: number;
  readonly microBatches: number;
  /** The verifier's operations on a micro-batch, over the island's. */
  readonly verifierFactor: number;
}

/**
 * Eight rows of 1,000 tokens at 1,000 tokens/s, with LoRA of rank 16. A 24 GB card holds one row's activations. The
 * verifier checkpoints every layer, and so makes three passes where the island makes two.
 */
const LARGE = { stepS: 8, answerBytes: 168e6, microBatches: 8, verifierFactor: 1.5 };
/** As in bench/utilization: 2,048 tokens at 30,000 tokens/s. */
const SMALL = { stepS: 2_048 / 30_000, answerBytes: 19.5e6, microBatches: 1, verifierFactor: 1 };

const lasting = (id: string, hours: number, job: typeof LARGE): GpuJob => ({
  ...{ ...job, id },
  steps: Math.round((3_600 * hours) / job.stepS),
});

export const ONE_HOUR_JOBS = [lasting('8b-hour', 1, LARGE), lasting('135m-hour', 1, SMALL)];
export const JOBS = [...ONE_HOUR_JOBS, lasting('8b-three-days', 72, LARGE)];

/** A long record of fulfilled leases lowers the challenge rate most. */
export const RELIABILITY = { newcomer: NEWCOMER_RELIABILITY, veteran: 1 } as const;

/** The probability that a step is challenged, by the island's steps before it. */
export const chancesOf = ({ steps: runSteps, stepS, answerBytes }: GpuJob, reliability: number): Float64Array =>
  Float64Array.from({ length: runSteps }, (_, steps) =>
    stepChallengeChance({ steps, stepS, runSteps, answerBytes, providerChance: chanceOfCheck(reliability) }),
  );
