import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { builtinReward } from '../../src/coordinator/rl/rewards.ts';
import { encodeTask } from '../../src/data/tasks/encode-task.ts';
import { readTask } from '../../src/data/tasks/read-task.ts';
import type { InferenceEngine } from '../../src/ml/inference/inference-engine.ts';
import { scoreTask } from '../../src/ml/inference/score-task.ts';
import { markerTokenizer, simpleTemplate } from './marker-tokenizer.ts';
import { AGREED, DIFFERENT } from './numeric-cases.ts';

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-answers-'));
afterAll(() => rmSync(folder, { recursive: true }));

const numeric = (completion: string, answer: string, prompt = '') =>
  builtinReward({ kind: 'numeric', tolerance: 0 }, { prompt, completion, answer, record: {} });

it.each([...AGREED, ...DIFFERENT])('the numeric reward of %j for %j is %d', (completion, answer, reward) => {
  expect(numeric(completion, answer)).toBe(reward);
});

it('copying the question earns no reward', () => {
  expect(numeric('\\boxed{\\frac{36}{2}}', '18', 'What is 36 / 2?')).toBe(0);
  expect(numeric('\\boxed{3/4}', '3/4', 'Which is larger, 3/4 or 2/3?')).toBe(1);
});

/** Scores a model that gives a fixed reply, and goes on writing after its turn. */
function score(reply: string, answer: string, opening: string, chat = true) {
  const tokenizer = markerTokenizer(simpleTemplate(opening));
  const file = path.join(folder, 'task.jsonl');
  writeFileSync(file, JSON.stringify({ question: 'Which?', answer }));
  const engine: InferenceEngine = {
    logLikelihoods: () => Promise.reject(new Error('not a choice')),
    async *continue() {
      yield* tokenizer.encode(`${reply}<end> \\boxed{99}`);
    },
    release: async () => {},
  };
  return scoreTask(engine, tokenizer, encodeTask(readTask(file, { chat }), tokenizer, 600));
}

it.each([
  ['<think>\nElm?\n</think>\n\n$', ''],
  ['Elm?\nNo.\n</think>\n\n$', '<think>\n'],
  ['$\nIt is a tree.', '<think>\n\n</think>\n\n'],
  [`<think>${'Elm?\n'.repeat(60)}</think>$`, ''],
  ['[THINK]Elm?\n[/THINK]$', ''],
  ['<|channel>thought\nElm?\n<channel|>$', ''],
  ['$', '<|channel>thought\n<channel|>'],
  ['<|channel|>analysis<|message|>Elm?\n<|end|><|start|>assistant<|channel|>final<|message|>$', ''],
  ['Not the elm.\nSo \\boxed{\\text{$}}.', ''],
])('a task scores the answer in reply %#', async (reply, opening) => {
  for (const [given, value] of Object.entries({ Oak: 1, Ash: 0 }))
    expect((await score(reply.replace('$', given), 'Oak', opening)).metrics[0]!.value).toBe(value);
});

it('a task reports reasoning that does not end', async () => {
  const { metrics, notices } = await score(`<think>${'Oak\n'.repeat(200)}</think>Oak`, 'Oak', '');
  expect([metrics[0]!.value, notices]).toEqual([0, [expect.stringMatching(/1 of 1 items ended inside/)]]);
});

it.each([
  [' Six lots.\n\n#### 2400\n\nQuestion: 1?\n#### 1', 1],
  [' Six lots\nmake $2,400.\nQuestion:', 1],
  [' 6 * 400 = 2400\n#### 240\nQuestion:', 0],
])('a task with worked solutions scores %j as %d', async (reply, value) => {
  for (const solution of ['6 * 400 = 2400\n#### 2,400', 'So $\\boxed{2400}$.'])
    expect((await score(reply, solution, '', false)).metrics[0]!.value).toBe(value);
});
