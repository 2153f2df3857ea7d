import { mkdtempSync, readFileSync, realpathSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { gzipSync } from 'node:zlib';
import { afterAll, expect, test } from 'vitest';
import { disableCodeReward } from '../../../src/coordinator/config/imported-reward.ts';
import { readRunFile, resolveRunFile } from '../../../src/coordinator/config/run-file.ts';
import { submittedJob } from '../../../src/coordinator/config/submitted-run.ts';
import { readPrompts } from '../../../src/coordinator/rl/prompts.ts';
import { openRlTask, withCheckedReward } from '../../../src/coordinator/rl/task.ts';
import { prepareRun } from '../../../src/coordinator/run/prepare/prepare-run.ts';
import { previewOf } from '../../../src/host/new-run/preview.ts';

const folder = realpathSync(mkdtempSync(path.join(tmpdir(), 'heliotrope-rl-')));
afterAll(() => rmSync(folder, { recursive: true, force: true }));

function write(name: string, content: string | Uint8Array): string {
  writeFileSync(path.join(folder, name), content);
  return path.join(folder, name);
}
const lines = (records: readonly object[]): string => records.map((record) => JSON.stringify(record)).join('\n');
const PROMPTS = Array.from({ length: 20 }, (_, i) => ({ prompt: `item ${i}`, answer: `${i}` }));
write('prompts.jsonl', lines(PROMPTS));

const textOf = ({ rl = {}, ...more }: Readonly<Record<string, object | string | number>> = {}): string =>
  JSON.stringify({
    model: { layers: 1, width: 8, heads: 1 },
    data: 'prompts.jsonl',
    rl: { reward: 'numeric', ...(rl as object) },
    ...more,
  });
const jobOf = (more?: Parameters<typeof textOf>[0]) => resolveRunFile(textOf(more), 'rl.yaml', folder);
const NUMERIC = { reward: { kind: 'numeric', tolerance: 0 } } as const;

test('by default, a merge passes on one learner step unchanged', () => {
  expect(jobOf()).toMatchObject({
    batch: 32,
    islands: 3,
    inner: { optimizer: 'adamw', weightDecay: 0 },
    outer: { innerSteps: 1, rate: 1, momentum: 0, upCodec: 'f32', downCodec: 'f32', tailAverage: 0, fragments: 1 },
  });
});

test.each([
  [{ rl: { reward: undefined } }, /rl\.reward is missing/],
  [{ rl: { reward: { kind: 'regex', pattern: '(' } } }, /rl\.reward is invalid/],
  [{ rl: { reward: { kind: 'function', file: 'none.ts' } } }, /none\.ts does not exist/],
  [{ batch: 12 }, /does not divide batchSize/],
  [{ islands: 1 }, /no island would generate/],
  [{ outer: { quorum: 2 } }, /outer\.quorum 2 is more than rl\.learners 1/],
  [{ rl: { maxTokens: 128 } }, /no room for a prompt/],
  [{ rl: { maxTokens: 127 }, tokenizer: { vocabularySize: 257 } }, /18 of 18 training prompts, such as .*longer than/],
  [{ rl: { klWeight: 0.1 } }, /needs model\.lora/],
  [{ rl: { chat: true } }, /needs a chat template/],
  [{ outer: { secureAggregation: { minSites: 3 } } }, /secureAggregation does not work/],
  [{ outer: { topology: 'butterfly' } }, /butterfly does not work/],
  [{ outer: { strategy: 'async' } }, /outer\.pull due does not work/],
  [{ inner: { differentialPrivacy: { epsilon: 1 } } }, /differentialPrivacy does not work/],
  [{ stop: { patience: 3 } }, /stop\.patience does not work/],
])('refuses %j', async (more, what) => {
  await expect(prepareRun(jobOf(more), folder)).rejects.toMatchObject({ what: expect.stringMatching(what) });
});

test.each([
  ['{"prompt": "a", "answer": 1}\n{"prompt": "b"}', /bad\.jsonl:2 has no answer/],
  ['{"prompt": "a", "answer": " "}', /bad\.jsonl:1 has no answer/],
  ['{"text": "a", "answer": 1}', /has no prompt.*Its fields are text, answer/],
  ['{"prompt": "a", "answer": "3,5"}', /"3,5" at .*bad\.jsonl:1.*not a number/],
  ['{"prompt": "a", "answer": [1, 2]}', /list or an object/],
  ['{"messages": [{"role": "assistant", "content": "1"}], "answer": 1}', /no message of a user/],
  ['', /no prompts|empty/],
])('refuses the prompts %j', async (content, what) => {
  const read = readPrompts([write('bad.jsonl', content)], NUMERIC);
  await expect(read).rejects.toMatchObject({ code: 'HELIO-1003', what: expect.stringMatching(what) });
});

test('reads the same prompts from any spelling of a file', async () => {
  const json = '{"prompt": "a; b", "answer": 0}\n{"prompt": "é", "answer": 12345678901234567891}\n';
  for (const file of [
    write('clean.jsonl', json),
    write('windows.jsonl', `\ufeff${json.replaceAll('\n', '\r\n')}`),
    write('packed.jsonl.gz', gzipSync(json)),
    write('declared.csv', 'sep=;\nprompt;answer\n"a; b";0\né;12345678901234567891'),
    write('nested.jsonl', json.replace('}', ', "more": {"toString": 1}}')),
    write('excel.csv', '\ufeffQuestion;Answer\r\n"a; b";0\r\né;12345678901234567891\r\n'),
  ])
    expect((await readPrompts([file], NUMERIC)).map(({ content, answer }) => [content, answer])).toEqual([
      ['a; b', '0'],
      ['é', '12345678901234567891'],
    ]);
});

test('reads decimal commas in a CSV file with semicolons, and does not guess', async () => {
  const answersOf = async (...answers: string[]) => {
    const file = write('comma.csv', `prompt;answer\n${answers.map((answer) => `a;${answer}\n`).join('')}`);
    return (await readPrompts([file], NUMERIC)).map(({ answer }) => answer);
  };
  expect(await answersOf('3,5', '1,500', '-1.000', '7')).toEqual(['3.5', '1.500', '-1000', '7']);
  expect(await answersOf('3.5', '1.250')).toEqual(['3.5', '1.250']);
  await expect(answersOf('7', '1,500')).rejects.toMatchObject({
    what: expect.stringMatching(/1,500 at .*comma\.csv:3 may be a decimal mark/),
  });
});

test.each([
  ['a share', { data: 'twice.jsonl' }],
  ['a file', { rl: { heldOut: 'held-out.jsonl' } }],
])('prompts that are held out as %s are never trained on', async (_, more) => {
  write('twice.jsonl', lines([...PROMPTS, ...PROMPTS.map((each) => ({ ...each, prompt: `${each.prompt} ` }))]));
  write('held-out.jsonl', lines(PROMPTS.slice(0, 2)));
  const task = (await openRlTask(await prepareRun(jobOf(more), folder), () => {}))!;
  const trained = new Set(Array.from({ length: 80 }, (_, i) => task.trainingPrompt(i)!.text.trim()));
  expect([trained.size, task.heldOut.length]).toEqual([18, 2]);
  expect(task.heldOut.filter(({ text }) => trained.has(text.trim()))).toEqual([]);
});

test('a run that began before reader 4 keeps its prompts and its reward', async () => {
  write('begun.jsonl', lines(PROMPTS.map(({ prompt }) => ({ system: 'Count.', prompt, answer: 7 }))));
  const run = await prepareRun(jobOf({ data: 'begun.jsonl' }), folder);
  const read = async (preparation: { readonly kind: string }) => {
    const task = (await openRlTask({ ...run, preparation }, () => {}))!;
    const { text, score } = task.heldOut[0]!;
    const rewards = await score([run.tokenizer!.encode('\\boxed{18} in 7 days')]).finally(() => task.close());
    return [text.replace(/ \d+$/, ''), rewards];
  };
  expect(await read(run.preparation)).toEqual(['Count.\n\nitem', [0]]);
  expect(await read({ kind: 'text' })).toEqual(['item', [1]]);
});

test('the preview of a new run shows prompts, and no answers', async () => {
  const { sample } = await previewOf(await submittedJob({ file: textOf(), name: 'a' }, [folder]));
  const texts =
    'documents' in sample ? sample.documents.map(({ tokens }) => tokens.map(({ text }) => text).join('')) : [];
  expect(texts).toEqual(Array(2).fill(expect.stringMatching(/^item \d+$/)));
});

const tried = (reward: object) =>
  withCheckedReward({ job: jobOf({ rl: { reward } }), dataFolder: folder, notices: [] });
const functionOf = (source: string) => ({ kind: 'function', file: write('trial.ts', source), timeoutS: 600 });

test.each([
  ['export default (', /trial\.ts cannot be loaded/, /export default/],
  ['export const reward = () => 1;', /no function as its default export/, /export default/],
  ['export default (input) => input.text.length;', /trial\.ts threw.*prompts\.jsonl:\d+/, /finite number/],
  ['export default () => {};', /returned undefined instead of a number/, /finite number/],
  [['no-such-program'], /no-such-program was not found/, /each argument separately/],
])('the reward %j fails its trial', async (source, what, remedy) => {
  const reward = typeof source === 'string' ? functionOf(source) : { kind: 'command', command: source };
  await expect(tried(reward)).rejects.toMatchObject({
    code: 'HELIO-1014',
    what: expect.stringMatching(what),
    remedy: expect.stringMatching(remedy),
  });
});

test('a reward that fails only on wrong completions gets a notice', async () => {
  expect((await tried(functionOf('export default () => 0;'))).notices).toEqual([]);
  expect((await tried(functionOf('export default ({ completion }) => Number(completion);'))).notices).toEqual([
    expect.stringMatching(/returned NaN.*"I do not know\.".*skipped/),
  ]);
});

const CODE_REWARDS = [
  { kind: 'function', file: 'prompts.jsonl' },
  { kind: 'command', command: ['program', 'two\nlines'] },
];

test.each(CODE_REWARDS)('a submitted or imported run cannot make the host run a $kind', async (reward) => {
  await expect(submittedJob({ file: textOf({ rl: { reward } }), name: 'a' }, [folder])).rejects.toMatchObject({
    code: 'HELIO-1007',
    what: expect.stringMatching(/cannot make the host run code/),
  });
  const stored = path.join(folder, 'run.yaml');
  disableCodeReward(jobOf({ rl: { reward } }), stored);
  expect(readRunFile(stored).job.rl!.reward).toBeUndefined();
  expect(readFileSync(stored, 'utf8')).toContain(`#   kind: ${reward.kind}`);
});

test("a submitted run's held-out prompts must be in a data root", async () => {
  const submit = (heldOut: string) => submittedJob({ file: textOf({ rl: { heldOut } }), name: 'a' }, [folder]);
  expect((await submit('prompts.jsonl')).rl!.heldOut).toBe(path.join(folder, 'prompts.jsonl'));
  await expect(submit(import.meta.filename)).rejects.toMatchObject({ code: 'HELIO-1007' });
});
