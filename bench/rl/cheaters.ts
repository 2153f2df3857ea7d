import { type Completion, forUpload } from '../../src/exchange/protocol/rl.ts';
import { nodeRuntime } from '../../src/ml/engine/node-runtime.ts';
import { loadAdapter } from '../../src/ml/models/adapter.ts';
import { loadWeights } from '../../src/ml/models/hugging-face.ts';
import { type LanguageConfig, withContext } from '../../src/ml/models/model.ts';
import type { Quantization } from '../../src/ml/models/quantization.ts';
import { loadFolderTokenizer } from '../../src/ml/models/tokenizer-files.ts';
import { EmbeddedDecoder } from '../../src/ml/rl/embedded-decoder.ts';
import { EmbeddedPolicy } from '../../src/ml/rl/embedded-policy.ts';
import { generateGroups } from '../../src/ml/rl/group-generator.ts';
import type { Scores } from '../../src/ml/rl/policy-engine.ts';
import { rejectionReason } from '../../src/ml/rl/rollout-check.ts';
import type { ParameterArrays } from '../../src/ml/tensor/parameters.ts';
import { CONTEXT, GROUP_SIZE, MAX_TOKENS } from './settings.ts';
import type { Prompt } from './task.ts';

/** How often the learner's check rejects one kind of group. */
export interface CheckResult {
  readonly kind: keyof typeof KINDS;
  readonly groups: number;
  readonly rejected: number;
  /** Rejections if the island says that it is quantized, which widens the tolerance. */
  readonly rejectedAsQuantized: number;
  /** The largest error of a token's log-probability, in nats. */
  readonly maxError: number;
}

export const KINDS = {
  'honest-float32': 'sampled in float32',
  'honest-int8': 'sampled in int8',
  'honest-int8-greedy': 'greedy held-out completions in int8',
  'other-model': 'the base model claims to be the trained one, or the reverse',
  'edited-tokens': 'one wrong completion of a group is replaced by the answer',
  'edited-and-rescored': 'the same with true log-probabilities, which the check cannot detect',
} as const;

interface Group {
  readonly prompt: readonly number[];
  readonly completions: readonly Completion[];
}

/** Checks honest and forged groups of the first and the last policy version with the learner's own functions. */
export async function checkCheaters(base: string, adapter: string, rows: readonly Prompt[]): Promise<CheckResult[]> {
  const { tokenizer } = loadFolderTokenizer(base);
  const loaded = loadWeights(base);
  const { model, parameters: trained } = loadAdapter(adapter, withContext(loaded.model as LanguageConfig, CONTEXT));
  const versions = [new Map([...trained].map(([name, data]) => [name, new Float32Array(data.length)])), trained];
  const all = new Map([...loaded.parameters, ...trained]);
  const engine = { runtime: nodeRuntime(), model, threads: 1 };
  const prompts = rows.map(({ prompt }) => tokenizer.encode(prompt));

  /** @returns groups by temperature, then by version */
  async function sample(quantization: Quantization, temperatures: readonly number[]): Promise<Group[][][]> {
    const decoder = await EmbeddedDecoder.create({ ...engine, quantization }, all);
    const sampled = temperatures.map((): Group[][] => []);
    for (const version of versions) {
      await decoder.load(version);
      for (const [i, temperature] of temperatures.entries()) {
        const wanted = prompts.map((ids, seed) => ({ ids, seed, count: temperature === 0 ? 1 : GROUP_SIZE }));
        const request = { prompts: wanted, maxTokens: MAX_TOKENS, temperature, stopIds: tokenizer.stopIds };
        const groups = (await generateGroups(decoder, request)).map((group, row) => ({
          prompt: prompts[row]!,
          completions: group.map(({ tokens, logProbs }) => forUpload({ tokens: [...tokens], logProbs: [...logProbs] })),
        }));
        sampled[i]!.push(groups);
      }
    }
    await decoder.release();
    return sampled;
  }
  const [float32] = (await sample('none', [1])) as [Group[][]];
  const [int8, greedy] = (await sample('int8', [1, 0])) as [Group[][], Group[][]];

  const optimizer = { kind: 'sgd', rate: 0, momentum: 0, nesterov: false, weightDecay: 0 } as const;
  const schedule = { warmUpSteps: 0, totalSteps: 1, finalShare: 1 };
  const policy = await EmbeddedPolicy.create({ ...engine, optimizer, schedule, clipNorm: 1 }, all);
  async function score(byVersion: readonly (readonly Group[])[], claimed: readonly ParameterArrays[] = versions) {
    const scored: (readonly [Group, readonly Scores[]])[] = [];
    for (const [version, groups] of byVersion.entries()) {
      const sequences = groups.flatMap(({ prompt, completions }) =>
        completions.map(({ tokens }) => ({ prompt, tokens })),
      );
      const scores = await policy.score(sequences, 1, claimed[version]);
      scored.push(...groups.map((group) => [group, scores.splice(0, group.completions.length)] as const));
    }
    return scored;
  }
  const answers = rows.map(({ answer }) => tokenizer.encode(` ${answer}\n`));
  const edited = await score(float32.map((groups) => groups.flatMap((group, row) => withAnswer(group, answers[row]!))));
  const rescored = edited.map(([{ prompt, completions }, scores]) => {
    const truthful = completions.map(({ tokens }, i) => forUpload({ tokens, logProbs: [...scores[i]!.logProbs] }));
    return [{ prompt, completions: truthful }, scores] as const;
  });
  const results = [
    judge('honest-float32', await score(float32)),
    judge('honest-int8', await score(int8)),
    judge('honest-int8-greedy', await score(greedy)),
    judge('other-model', await score(float32, versions.toReversed())),
    judge('edited-tokens', edited),
    judge('edited-and-rescored', rescored),
  ];
  await policy.trainer.release();
  return results;
}

/** Writes the answer over the first completion that lacks it, keeping its log-probabilities. Empty if none does. */
function withAnswer({ prompt, completions }: Group, answer: readonly number[]): readonly Group[] {
  const isWrong = ({ tokens }: Completion): boolean =>
    tokens.length >= answer.length && answer.slice(0, -1).some((token, i) => tokens[i] !== token);
  const wrong = completions.findIndex(isWrong);
  if (wrong < 0) return [];
  const forged = { tokens: [...answer], logProbs: completions[wrong]!.logProbs.slice(0, answer.length) };
  return [{ prompt, completions: completions.with(wrong, forged) }];
}

function judge(kind: CheckResult['kind'], scored: readonly (readonly [Group, readonly Scores[]])[]): CheckResult {
  const rejected = (quantized: boolean): number =>
    scored.filter(([group, scores]) => {
      const completions = group.completions.map((completion) => ({ ...completion, reward: 0 }));
      return rejectionReason({ completions, quantized, version: 0 }, scores, kind.endsWith('greedy')) !== undefined;
    }).length;
  const errors = scored.flatMap(([{ completions }, scores]) =>
    completions.flatMap(({ logProbs }, i) => logProbs.map((x, token) => Math.abs(x - scores[i]!.logProbs[token]!))),
  );
  const counts = { groups: scored.length, rejected: rejected(false), rejectedAsQuantized: rejected(true) };
  return { kind, ...counts, maxError: Math.max(0, ...errors) };
}
