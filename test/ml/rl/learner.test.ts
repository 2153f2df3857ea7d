import { describe, expect, it } from 'vitest';
import type { ScoredGroup } from '../../../src/exchange/protocol/rl.ts';
import { nodeRuntime } from '../../../src/ml/engine/node-runtime.ts';
import { trainingOf } from '../../../src/ml/layout/layout.ts';
import type { LanguageConfig } from '../../../src/ml/models/model.ts';
import { parametersOf } from '../../../src/ml/models/model.ts';
import { EmbeddedPolicy } from '../../../src/ml/rl/embedded-policy.ts';
import { packTrees } from '../../../src/ml/rl/prefix-tree.ts';
import { initializeParameters } from '../../../src/ml/tensor/parameters.ts';
import { jobOf } from '../../island/training-reference.ts';
import { openBase } from '../models/bases.ts';
import { maxDifference, recomputed } from './decoder-contract.ts';
import { itMatchesTrl, learnerFor, REFERENCE } from './learner-contract.ts';

const EMBEDDED = { kind: 'embedded' } as const;
const { 'on-policy': ON_POLICY, stale: STALE } = REFERENCE.cases;

/** A copy of a group, with id 9, in which `change` is applied to every completion. */
const forged = (group: ScoredGroup, change: (each: ScoredGroup['completions'][number]) => object): ScoredGroup => ({
  ...group,
  id: 9,
  completions: group.completions.map((completion) => ({ ...completion, ...change(completion) })),
});

describe('a learner on the embedded engine', () => {
  itMatchesTrl(EMBEDDED);

  it('has the same gradients with activation checkpointing', async () => {
    const { learn, groups } = await learnerFor(EMBEDDED, STALE!, { recompute: true });
    expect((await learn(groups)).error).toBeLessThan(1e-5);
  });

  it.each([
    ['current', ON_POLICY!],
    ['stale', STALE!],
  ])('trains as if a forged %s group had not been sent', async (_, recorded) => {
    const { learn, groups } = await learnerFor(EMBEDDED, recorded);
    const other = REFERENCE.cases[recorded === STALE ? 'on-policy' : 'stale']!.logProbs.slice(0, 4);
    const forgeries = [
      forged(groups[0]!, ({ tokens }) => ({ tokens: tokens.with(0, 12) })),
      forged(groups[0]!, () => ({ logProbs: other.shift() })),
      forged(groups[0]!, ({ logProbs }) => ({ logProbs: logProbs.slice(0, -1) })),
      { ...forged(groups[0]!, ({ logProbs }) => ({ logProbs: logProbs.map((x) => x - 0.5) })), quantized: true },
    ];
    for (const forgery of forgeries) {
      const { verdicts, error } = await learn([groups[0]!, forgery, ...groups.slice(1)]);
      expect(verdicts.filter(({ accepted }) => !accepted)).toEqual([
        { id: 9, accepted: false, reason: expect.stringMatching(/log-probabilit.* policy version \d/) },
      ]);
      expect(error).toBeLessThan(1e-5);
    }
    const alone = await learn(forgeries);
    expect(alone.step).toBeNull();
    expect(alone.change.every((x) => x === 0)).toBe(true);
  });

  it('blames nobody for a group whose version it no longer has', async () => {
    const { learn, groups } = await learnerFor(EMBEDDED, STALE!);
    const { verdicts, step } = await learn([groups[0]!], 'train', 2);
    expect(verdicts).toMatchObject([{ accepted: false, unchecked: true }]);
    expect(step).toBeNull();
  });

  it('accepts a held-out completion only if it is greedy, even if its log-probabilities are true', async () => {
    const { learn, groups, ...policy } = await learnerFor(EMBEDDED, ON_POLICY!);
    const { prompt } = groups[0]!;
    const candidates: ScoredGroup[] = [];
    for (const id of [...Array(policy.model.vocabularySize).keys()]) {
      const completion = { tokens: [id], logProbs: [...(await recomputed(policy, prompt, [id], 1))], reward: 0 };
      candidates.push({ id, prompt, version: 1, quantized: false, completions: [completion] });
    }
    const logProbs = candidates.map(({ completions }) => completions[0]!.logProbs[0]!);
    const { verdicts, step } = await learn(candidates, 'check');
    expect(verdicts.filter(({ accepted }) => accepted)).toMatchObject([
      { id: logProbs.indexOf(Math.max(...logProbs)) },
    ]);
    expect(step).toBeNull();
  });

  it('reports the mean log-ratio to the base model as the KL divergence', async () => {
    const { learn, groups, ...policy } = await learnerFor(EMBEDDED, ON_POLICY!);
    const base = openBase(ON_POLICY!.base);
    const logRatios: number[] = [];
    const completions = [];
    // Tokens that the adapter makes more likely, as sampled ones are on average.
    for (const token of [2, 3, 4, 5, 6, 7, 8, 9]) {
      const [[own], [ofBase]] = [await recomputed(policy, [3], [token], 1), await recomputed(base, [3], [token], 1)];
      if (own! < ofBase!) continue;
      logRatios.push(own! - ofBase!);
      completions.push({ tokens: [token], logProbs: [own!], reward: token });
    }
    const { statistics } = await learn([{ ...groups[0]!, prompt: [3], completions }]);
    expect(statistics!.kl).toBeCloseTo(logRatios.reduce((a, b) => a + b) / logRatios.length, 4);
  });
});

describe('prefix trees', () => {
  it('hold a shared prefix once, and start a new row when one is full', () => {
    const completions = [
      [4, 5, 6],
      [4, 5, 7],
      [8, 9, 9],
    ];
    const sequences = completions.map((tokens) => ({ prompt: [1, 2, 3], tokens }));
    const tokensOf = (size: number) => packTrees(sequences, size).map(({ nodes }) => nodes.map(({ token }) => token));
    expect(tokensOf(7)).toEqual([[1, 2, 3, 4, 5, 8, 9]]);
    expect(tokensOf(6)).toEqual([
      [1, 2, 3, 4, 5],
      [1, 2, 3, 8, 9],
    ]);
  });

  it("give GPT-2's learned positions to each branch", async () => {
    const { model, parameters } = openBase('gpt2');
    const { optimizer, schedule } = trainingOf(jobOf({}), model);
    const options = { runtime: nodeRuntime(), model, optimizer, schedule, clipNorm: 1, threads: 1 };
    const policy = await EmbeddedPolicy.create(options, parameters);
    const sequences = REFERENCE.groups[0]!.completions.map(({ tokens }) => ({ prompt: [3, 14], tokens }));
    const scores = await policy.score(sequences, 0.5);
    await policy.trainer.release();
    const expected = await recomputed({ model, parameters }, [3, 14], sequences[1]!.tokens, 0.5);
    expect(maxDifference(scores[1]!.logProbs, expected)).toBeLessThan(1e-4);
  });

  it('give the results of separate sequences across blocks of attention and of logits', async () => {
    const model: LanguageConfig = { ...openBase('llama-tied-mqa').model, contextLength: 80, vocabularySize: 140_000 };
    const parameters = new Map(
      [...initializeParameters(parametersOf(model), 1)].map(([name, data]) => [name, data.map((x) => 3 * x)]),
    );
    const { optimizer, schedule } = trainingOf(jobOf({ inner: { optimizer: 'sgd' } }), model);
    const create = (contextLength: number) =>
      EmbeddedPolicy.create(
        { runtime: nodeRuntime(), model: { ...model, contextLength }, optimizer, schedule, clipNorm: 1, threads: 1 },
        parameters,
      );
    const sequences = [1, 2, 3].map((k) => {
      const tokens = Array.from({ length: 50 }, (_, i) => 911 * k * (i + 1));
      const constant = (value: number) => tokens.map(() => value);
      return { prompt: [5, 6, 7], tokens, advantages: constant(k - 1.5), old: constant(-12), reference: constant(-12) };
    });
    // Rows of 160 tokens hold all three sequences in two blocks; rows of 106 hold two in one block.
    const results = [];
    for (const policy of [await create(80), await create(53)]) {
      results.push(await policy.backward(sequences, { temperature: 1, clip: 0.2, klWeight: 0.1 }));
      await policy.trainer.release();
    }
    const expected = await recomputed({ model, parameters }, [5, 6, 7], sequences[2]!.tokens, 1);
    expect(maxDifference(results[0]!.scores[2]!.logProbs, expected)).toBeLessThan(1e-4);
    expect(results[0]!.gradNorm / results[1]!.gradNorm).toBeCloseTo(1, 4);
  });
});
