import type { StepStatistics } from '../../../exchange/protocol/rl.ts';

/** The stored state, events and records of reinforcement learning. `features/rl/` holds the logic. */

export interface HeldOutReward {
  readonly version: number;
  readonly runStep: number;
  /** Mean reward of one greedy completion per held-out prompt. */
  readonly reward: number;
}

/** Groups of training rollouts, by what became of them. */
export interface GroupCounts {
  readonly accepted: number;
  readonly rejected: number;
  /** Older than `rl.maxStaleness` before a learner could use them, or than a restarted learner's versions. */
  readonly stale: number;
}

export interface RlState extends GroupCounts {
  /** The number of training prompts assigned so far, which is the position in the shuffled prompts. */
  readonly cursor: number;
  readonly first?: HeldOutReward;
  readonly last?: HeldOutReward;
  /** The version at which the stop rule is met. The run ends once that version is validated. */
  readonly finalVersion?: number | undefined;
}

export const INITIAL_RL_STATE: RlState = { cursor: 0, accepted: 0, rejected: 0, stale: 0 };

export type RlEvent =
  /** A learner has judged a batch. The counts are increments. */
  | ({ readonly kind: 'rl-judged'; readonly cursor: number } & GroupCounts)
  | ({ readonly kind: 'rl-validated' } & HeldOutReward)
  | { readonly kind: 'rl-failed'; readonly reason: string };

export interface SampleCompletion {
  readonly prompt: string;
  readonly completion: string;
  readonly reward: number;
}

export type RlRecord =
  /** One learner step from policy `version`. Means are over the accepted completions. */
  | ({
      readonly kind: 'rl-step';
      readonly version: number;
      readonly runStep: number;
      readonly reward: number;
      readonly completionTokens: number;
      /** In policy versions. */
      readonly staleness: number;
      /** The share of completions that reached `rl.maxTokens` without a stop token. */
      readonly truncatedShare: number;
      /** The share of groups whose rewards are all equal. These have no advantage, and teach nothing. */
      readonly uniformShare: number;
    } & GroupCounts &
      StepStatistics)
  | ({
      readonly kind: 'rl-validation';
      readonly prompts: number;
      /** Prompts that count as reward 0, because no completion passed the check or the reward failed. */
      readonly unscored: number;
      readonly completionTokens: number;
      readonly samples: readonly SampleCompletion[];
    } & HeldOutReward)
  | { readonly kind: 'rl-rejected'; readonly island: string; readonly groups: number; readonly reason: string }
  | { readonly kind: 'rl-warning'; readonly what: string };
