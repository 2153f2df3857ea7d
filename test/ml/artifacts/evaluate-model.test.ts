import { cpSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, beforeAll, expect, it, vi } from 'vitest';
import { storedJobOf, writeRunFile } from '../../../src/coordinator/config/run-file.ts';
import { type EvalOptions, evaluateModel } from '../../../src/ml/artifacts/model/evaluate-model.ts';
import { run } from '../../e2e/command.ts';
import { writeLanguageRuns } from '../../host/inference/models.ts';

/**
 * The model has 64 positions, and each Z or Q is one token. test/real/pytorch-inference.test.ts compares the losses
 * with transformers.
 */

const runs = mkdtempSync(path.join(tmpdir(), 'heliotrope-eval-'));
const at = (name: string): string => path.join(runs, name);

function copyRun(name: string, settings: object, data: object = {}): void {
  cpSync(at('chat'), at(name), { recursive: true });
  const job = storedJobOf(at('chat'));
  writeFileSync(at(`${name}/run.yaml`), writeRunFile({ ...job, ...settings, data: { ...job.data, ...data } }));
}

beforeAll(async () => {
  vi.stubEnv('HELIOTROPE_HOME', at('.home'));
  await writeLanguageRuns(runs);
  copyRun('short', { context: 8, batch: 3, evaluation: { tokens: 16 } }, { packing: true, field: 'body' });
  copyRun('preferring', { dpo: { beta: 0.5 } }, { packing: false });
  copyRun('exported', {});
  rmSync(at('exported/run.yaml'));
});
afterAll(() => {
  vi.unstubAllEnvs();
  rmSync(runs, { recursive: true });
});

let files = 0;
async function evaluate(model: string, content: string | readonly object[], options: EvalOptions = {}) {
  const file = at(`${files++}.${typeof content === 'string' ? 'txt' : 'jsonl'}`);
  writeFileSync(file, typeof content === 'string' ? content : content.map((each) => JSON.stringify(each)).join('\n'));
  const notices: string[] = [];
  const result = await evaluateModel(
    runs,
    at(model),
    { data: [file], ...options },
    (each) => notices.push(each),
    () => {},
  );
  return { ...result, said: notices.join('\n') };
}

const record = (prompt: number, answer: number) => ({ prompt: 'Q'.repeat(prompt), completion: 'Z'.repeat(answer) });

it.each([
  ['records', [record(20, 30), record(1, 2), record(9, 9)], 31 + 3 + 10],
  ['a long text', 'ZQQ'.repeat(50), 150],
  ['a text of one letter', 'Z', 1],
])('gives one result on %s for a run with any settings, its export and its adapter', async (_, content, tokens) => {
  const { loss } = await evaluate('chat', content);
  for (const model of ['short', 'exported', 'chat/adapter'])
    expect(await evaluate(model, content)).toMatchObject({ loss: expect.closeTo(loss, 5), tokens });
  expect((await evaluate('text', content)).loss).not.toBeCloseTo(loss, 3);
});

it('counts what it truncates, splits and samples', async () => {
  const long = await evaluate('chat', [record(60, 10), record(70, 3), record(2, 2), { text: 'Z'.repeat(100) }]);
  expect(long.tokens).toBe(5 + 0 + 3 + 100);
  expect(long.said).toContain('Truncated to 64 tokens: 2 of 4 records, which leaves out 10 target tokens');
  expect(long.said).toContain('Scored in windows of 64 tokens: 1 of 4 records');
  expect(long.said).toContain('Left out for lack of a target token: 1 of 4 records');
  const many = Array(10).fill(record(5, 5));
  expect(await evaluate('chat', many, { tokens: 35 })).toMatchObject({
    tokens: 18,
    said: expect.stringContaining('3 of 10 sequences, 30 of 100 tokens. For all, pass --tokens 100.'),
  });
  expect(await evaluate('chat', many, { tokens: 100 })).toMatchObject({ tokens: 60, said: '' });
  expect((await evaluate('chat', many, { sequenceLength: 6 })).tokens).toBe(20);
  await expect(evaluate('chat', many, { sequenceLength: 2 })).rejects.toThrow('no token to predict');
  await expect(evaluate('chat', many, { sequenceLength: 65 })).rejects.toThrow("exceeds the model's context of 64");
});

it("uses the run's field only for files that need it, and names --field", async () => {
  const body = [{ body: 'ZZZ' }];
  await expect(evaluate('exported', body)).rejects.toMatchObject({ remedy: expect.stringContaining('--field') });
  const { loss } = await evaluate('exported', body, { field: 'body' });
  expect(await evaluate('short', body)).toMatchObject({ loss, said: expect.stringContaining('--field body') });
  expect((await evaluate('short', [{ body: 'ZZZ', text: 'Q' }])).tokens).toBe(1);
});

it('scores a preference pair by equation 7 of the DPO paper', async () => {
  const logLikelihood = async (model: string, answer: number) => {
    const { loss, tokens } = await evaluate(model, [record(3, answer)]);
    return -loss * tokens;
  };
  const margin = async (model: string) => (await logLikelihood(model, 2)) - (await logLikelihood(model, 9));
  const reward = 0.5 * ((await margin('chat')) - (await margin('text')));
  const pair = [{ prompt: 'QQQ', chosen: 'ZZ', rejected: 'Z'.repeat(9) }];
  expect((await evaluate('exported', pair)).preferences).toEqual({ pairs: 1, rankingAccuracy: 1 });
  expect(await evaluate('preferring', pair)).toMatchObject({
    tokens: 3,
    preferences: { dpoLoss: expect.closeTo(Math.log(1 + Math.exp(-reward)), 5), rewardAccuracy: Number(reward > 0) },
  });
});

it('samples from the whole prompt after a fine-tune on short records', async () => {
  const sample = (model: string) => run(['sample', at(model), '--prompt', 'ZQQ'.repeat(15), '--tokens', '12'], runs);
  expect(await sample('short')).toEqual({ status: 0, stdout: (await sample('exported')).stdout, stderr: '' });
});
