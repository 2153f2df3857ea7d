/** Runs the reward examples of docs/guides/rl.md through the host's scorer. */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { parse } from 'yaml';
import { Scorer } from '../../src/coordinator/rl/scorer.ts';
import { rlSchema } from '../../src/exchange/protocol/run-file/rl.ts';
import { blocksOf } from './markdown.ts';

const blocks = blocksOf(readFileSync(new URL('../../docs/guides/rl.md', import.meta.url), 'utf8'));
const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-rl-guide-'));
afterAll(() => rmSync(folder, { recursive: true }));

const exampleWith = (part: string): string => blocks.find(({ text }) => text.includes(part))!.text;
const builtIn = (kind: string): unknown => parse(exampleWith(`kind: ${kind}`)).rl.reward;

function moduleNamed(file: string): unknown {
  writeFileSync(path.join(folder, file), exampleWith(`// ${file}`));
  return { kind: 'function', file };
}

async function rewardsOf(reward: unknown, answer: string | null, completions: string[], record = {}) {
  const scorer = new Scorer(rlSchema.parse({ reward }).reward!, folder);
  const inputs = completions.map((completion) => ({ prompt: '?', completion, response: completion, answer, record }));
  return scorer.score(inputs, 'the guide').finally(() => scorer.close());
}

describe('the rewards of the RL guide', () => {
  it.each([
    ['numeric', '3.14', 'About 3.141', 'About 3.2'],
    ['exact', 'spam', 'Label: SPAM, clearly', 'Label: ham'],
    ['regex', null, '<think>2\n+ 3</think> <answer>5</answer>', '<answer>5</answer>'],
    ['json', null, '{"city": "Paris"}', '{"town": "Paris"}'],
  ])('%s tells a correct completion from a wrong one', async (kind, answer, correct, wrong) => {
    expect(await rewardsOf(builtIn(kind), answer, [correct, wrong])).toEqual([1, 0]);
  });

  it('reward.mjs gives partial credit for the format', async () => {
    const completions = ['<answer> 5 </answer>', '<answer>6</answer>', '5'];
    expect(await rewardsOf(moduleNamed('reward.mjs'), '5', completions)).toEqual([1, 0.2, 0]);
  });

  it('keywords.mjs counts keywords and penalizes length', async () => {
    const [reward] = await rewardsOf(moduleNamed('keywords.mjs'), null, ['The Seine.'], {
      keywords: ['Seine', 'Louvre'],
    });
    expect(reward).toBeCloseTo(0.5 - 0.01, 10);
  });
});
