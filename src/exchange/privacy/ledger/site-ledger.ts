import type { NoisySums } from '../differential/accountant.ts';
import type { NoisySteps } from '../differential/sampled-gaussian.ts';
import type { Cap } from './entries.ts';

/** A run's settings for site-level differential privacy. */
export type RoundBudget = NoisySums & Cap;

/** Records the DP-SGD steps that an island has taken on its data in one run. */
export interface StepLedger {
  /** The steps of earlier processes. */
  spent(): Promise<readonly NoisySteps[]>;
  /** Whether the site has a cap, which {@link plan} must check before training starts. */
  readonly isCapped: boolean;
  /** Announces the steps that remain. @throws HelioError HELIO-4012 if they exceed the run's budget or a cap */
  plan(steps: NoisySteps): void;
  /** Returns once `steps` are durable. Until then, nothing computed from them may leave the process. */
  spend(steps: NoisySteps): Promise<void>;
}
