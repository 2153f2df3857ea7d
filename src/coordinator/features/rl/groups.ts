import type { Receipt } from '../../../exchange/protocol/receipts.ts';
import { type Completion, countTokens, type ScoredGroup, type StepStatistics } from '../../../exchange/protocol/rl.ts';
import type { RlRecord } from '../../core/feature-state/rl-state.ts';
import type { RlTask, TaskPrompt } from '../../server/rl-task.ts';

/** An uploaded group with a valid signature. */
export interface Group extends Omit<ScoredGroup, 'prompt'> {
  readonly island: string;
  readonly prompt: TaskPrompt;
  /** For the island's receipt. */
  readonly signed: Pick<Receipt, 'key' | 'hash' | 'handedIn' | 'claimed'>;
}

/** The group as a learner sees it: without its island, so that verdicts cannot single one out. */
export const forLearner = ({ id, version, quantized, prompt, completions }: Group): ScoredGroup => ({
  id,
  version,
  quantized,
  prompt: [...prompt.tokens],
  completions,
});

/** A defect that no honest sampler could have produced, or undefined. Log-probabilities are checked by the learner. */
export function shapeProblem(completions: readonly Completion[], expected: number, task: RlTask): string | undefined {
  const { maxTokens } = task.settings;
  if (completions.length !== expected) return `has ${completions.length} completions instead of ${expected}`;
  for (const { tokens, logProbs } of completions) {
    const stop = tokens.findIndex((token) => task.stopTokens.includes(token));
    if (logProbs.length !== tokens.length)
      return `has ${logProbs.length} log-probabilities for ${tokens.length} tokens`;
    if (tokens.length > maxTokens) return `has ${tokens.length} tokens, more than rl.maxTokens`;
    if (tokens.some((token) => token >= task.vocabularySize)) return 'has a token outside the vocabulary';
    if (stop !== -1 && stop < tokens.length - 1) return 'continues after a stop token';
    if (stop === -1 && tokens.length < maxTokens) return 'ends before rl.maxTokens without a stop token';
  }
  return undefined;
}

export const mean = (values: readonly number[]): number =>
  values.reduce((sum, value) => sum + value, 0) / Math.max(1, values.length);

export type StepRecord = RlRecord & { readonly kind: 'rl-step' };

/** The statistics of the groups that a learner trained on at `version`. */
export function describeGroups(groups: readonly Group[], version: number, learner: StepStatistics, task: RlTask) {
  const completions = groups.flatMap((group) => group.completions);
  const isUniform = ({ completions: all }: Group): boolean => all.every(({ reward }) => reward === all[0]!.reward);
  return {
    reward: mean(completions.map(({ reward }) => reward)),
    completionTokens: countTokens(completions) / completions.length,
    staleness: mean(groups.map((group) => version - group.version)),
    truncatedShare: mean(completions.map(({ tokens }) => Number(!task.stopTokens.includes(tokens.at(-1)!)))),
    uniformShare: mean(groups.map((group) => Number(isUniform(group)))),
    ...learner,
  };
}
