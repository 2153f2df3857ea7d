import type { ParameterArrays } from '../tensor/parameters.ts';
import type { StepResult } from '../training/trainer.ts';

/** A prompt and one completion, as token ids. */
export interface Sequence {
  readonly prompt: readonly number[];
  readonly tokens: readonly number[];
}

/** A completion with the constants of its loss (`grpo.ts`). Each array has one value per completion token. */
export interface WeightedSequence extends Sequence {
  /** The advantage, times the importance weight, divided by the number of tokens in the batch. */
  readonly advantages: readonly number[];
  /** Log-probabilities under the policy version that sampled the completion. */
  readonly old: readonly number[];
  /** Log-probabilities under the base model; unused without a KL penalty. */
  readonly reference: readonly number[];
}

export interface LossSettings {
  readonly temperature: number;
  /** ε: the probability ratio is clipped to 1 ± ε. */
  readonly clip: number;
  /** β, divided by the number of tokens in the batch. */
  readonly klWeight: number;
  /** 1 divided by the number of tokens in the batch. It weights the load-balancing loss of a mixture of experts. */
  readonly tokenWeight?: number;
}

/** For each token of a completion: its log-probability, and that of the most likely token in its place. */
export interface Scores {
  readonly logProbs: readonly number[];
  readonly highest: readonly number[];
}

/** An engine's interface for GRPO. Results are in the order of `sequences`. */
export interface PolicyEngine {
  /** A forward pass. @param parameters trainable parameters to use instead of the local ones */
  score(sequences: readonly Sequence[], temperature: number, parameters?: ParameterArrays): Promise<readonly Scores[]>;
  /** One forward and backward pass. Replaces the engine's gradients by those of the GRPO loss. */
  backward(
    sequences: readonly WeightedSequence[],
    settings: LossSettings,
  ): Promise<{ readonly scores: readonly Scores[]; readonly gradNorm: number }>;
  /** Clips the gradients and takes an optimizer step, unless the loss or its gradient is not finite. */
  update(step: Omit<StepResult, 'skipped'>): Promise<StepResult>;
}
