/**
 * The loss of group relative policy optimization (GRPO, arXiv 2402.03300), as TRL's `GRPOTrainer` computes it by
 * default: averaged over all tokens of the batch (DAPO, arXiv 2503.14476).
 *
 * Two ratios correct for off-policy rollouts. The clipped ratio compares the learner with the policy version that
 * sampled a token. A truncated importance weight compares that version with the sampler's own, perhaps quantized, copy.
 */
import type { LossSettings, PolicyEngine, Scores, WeightedSequence } from './policy-engine.ts';

/** TRL's `vllm_importance_sampling_clip_max`. */
const MAX_IMPORTANCE_WEIGHT = 3;

/** The completions of one prompt, with the log-probabilities that their sampler reported and their rewards. */
export interface ScoredGroup {
  readonly id: number;
  /** The policy version that sampled the group, and whether its copy had less than float32 precision. */
  readonly version: number;
  readonly quantized: boolean;
  readonly prompt: readonly number[];
  readonly completions: readonly {
    readonly tokens: readonly number[];
    readonly logProbs: readonly number[];
    readonly reward: number;
  }[];
}

/** A group with log-probabilities [completion][token] that the learner has computed. */
export interface TrainingGroup extends Pick<ScoredGroup, 'prompt' | 'completions'> {
  /** Under the version that sampled the group. */
  readonly old: readonly (readonly number[])[];
  /** Under the base model. Required with a KL penalty. */
  readonly reference?: readonly (readonly number[])[] | undefined;
}

export interface GrpoGradient {
  readonly loss: number;
  readonly gradNorm: number;
  /** Completion tokens in the batch. */
  readonly tokens: number;
  /** Per group, the scores under the current parameters; undefined if the group had no gradient and was skipped. */
  readonly scores: readonly (readonly Scores[] | undefined)[];
  /** Among the tokens that were not skipped: the share that was clipped, and the mean KL estimate from the sampler. */
  readonly clippedShare: number;
  readonly samplerKl: number;
}

/** Rewards standardized within their group. Equal rewards give exactly zero. */
export function advantagesOf(rewards: readonly number[]): readonly number[] {
  if (rewards.every((reward) => reward === rewards[0])) return rewards.map(() => 0);
  const mean = sum(rewards) / rewards.length;
  const deviation = Math.sqrt(sum(rewards.map((reward) => (reward - mean) ** 2)) / (rewards.length - 1));
  return rewards.map((reward) => (reward - mean) / (deviation + 1e-4));
}

/** Whether a group contributes to the gradient. */
export const hasGradient = ({ completions }: Pick<ScoredGroup, 'completions'>, klWeight: number): boolean =>
  klWeight > 0 || completions.some(({ reward }) => reward !== completions[0]!.reward);

/** Leaves the gradient of the batch's loss in `engine`. @param settings with `klWeight` as in the run file */
export async function grpoGradient(
  engine: PolicyEngine,
  groups: readonly TrainingGroup[],
  settings: LossSettings,
): Promise<GrpoGradient> {
  const tokens = sum(groups.flatMap(({ completions }) => completions.map((completion) => completion.tokens.length)));
  const perToken = { ...settings, klWeight: settings.klWeight / tokens, tokenWeight: 1 / tokens };
  const trained = groups.filter((group) => hasGradient(group, settings.klWeight));
  const sequences = trained.flatMap((group) => sequencesOf(group, tokens));
  const { scores, gradNorm } = await engine.backward(sequences, perToken);

  const sampled = trained.flatMap(({ completions }) => completions.map(({ logProbs }) => logProbs));
  const terms = sequences.flatMap((sequence, i) =>
    scores[i]!.logProbs.map((logProb, token) => ({
      ...tokenLoss(logProb, sequence, token, perToken),
      samplerKl: klEstimate(logProb - sampled[i]![token]!),
    })),
  );
  const mean = (values: readonly number[]): number => sum(values) / Math.max(1, values.length);
  const remaining = [...scores];
  return {
    loss: sum(terms.map(({ loss }) => loss)),
    gradNorm,
    tokens,
    scores: groups.map((group) =>
      trained.includes(group) ? remaining.splice(0, group.completions.length) : undefined,
    ),
    clippedShare: mean(terms.map(({ isClipped }) => Number(isClipped))),
    samplerKl: mean(terms.map(({ samplerKl }) => samplerKl)),
  };
}

function sequencesOf({ prompt, completions, old, reference = old }: TrainingGroup, tokens: number): WeightedSequence[] {
  const advantages = advantagesOf(completions.map(({ reward }) => reward));
  return completions.map((completion, i) => ({
    prompt,
    tokens: completion.tokens,
    advantages: completion.logProbs.map((sampled, token) => {
      const importance = Math.min(MAX_IMPORTANCE_WEIGHT, Math.exp(old[i]![token]! - sampled));
      return (advantages[i]! * importance) / tokens;
    }),
    old: old[i]!,
    reference: reference[i]!,
  }));
}

/** The engines compute the derivative of this with respect to `logProb` within their backward pass. */
function tokenLoss(logProb: number, sequence: WeightedSequence, token: number, { clip, klWeight }: LossSettings) {
  const advantage = sequence.advantages[token]!;
  const ratio = Math.exp(logProb - sequence.old[token]!);
  const clipped = Math.min(1 + clip, Math.max(1 - clip, ratio));
  const penalty = klWeight * ratio * klEstimate(sequence.reference[token]! - logProb);
  return {
    loss: penalty - Math.min(ratio * advantage, clipped * advantage),
    isClipped: clipped * advantage < ratio * advantage,
  };
}

/** Schulman's non-negative estimate of KL(q ‖ p) from a sample of q. @param logRatio log(p / q) */
const klEstimate = (logRatio: number): number => Math.expm1(logRatio) - logRatio;

const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);
