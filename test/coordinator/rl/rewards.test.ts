import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, expect, test } from 'vitest';
import { answerProblem, type BuiltinReward, builtinReward } from '../../../src/coordinator/rl/rewards.ts';
import { Scorer } from '../../../src/coordinator/rl/scorer.ts';
import { rlSchema } from '../../../src/exchange/protocol/run-file/rl.ts';

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-rewards-'));
afterAll(() => rmSync(folder, { recursive: true, force: true }));

const rewardOf = (reward: unknown) => rlSchema.parse({ reward }).reward!;
const inputOf = (completion: string, answer: string | null = null) => ({ prompt: '?', completion, answer, record: {} });
const PERSON = { kind: 'json', schema: { required: ['age'], properties: { age: { minimum: 0 } } } };

test.each([
  ['exact', ' Paris\n', 'Paris', 1],
  ['exact', 'paris', 'Paris', 0],
  [{ kind: 'exact', ignoreCase: true, extract: '<a>(.*?)</a>' }, '<a>Rome</a> no: <a>PARIS</a>', 'Paris', 1],
  [{ kind: 'exact', extract: '<a>(.*?)</a>' }, 'Paris', 'Paris', 0],
  ['exact', '<think>Rome?</think>\nParis', 'Paris', 1],
  ['exact', 'So \\boxed{\\text{B}}.', 'B', 1],
  ['json', '<think>{</think>{}', '{"type": "object"}', 1],
  [{ kind: 'regex', pattern: '^<think>' }, '<think>a</think>b', null, 1],
  [{ kind: 'numeric', extract: 'A: (\\d+)' }, 'A: 3, not \\boxed{4}', '3', 1],
  ['numeric', '3 + 4 = 7.', '7', 1],
  ['numeric', '7 or 8', '7', 0],
  ['numeric', 'It costs $1,234.50', '1234.5', 1],
  ['numeric', '3,4', '4', 1],
  ['numeric', '10-7', '7', 1],
  ['numeric', 'x = −7', '7', 0],
  ['numeric', '.5', '0.50', 1],
  ['numeric', '72', '48 + 24 = <<48+24=72>>72\n#### 72', 1],
  ['numeric', '12345678901234567891', '12345678901234567890', 0],
  ['numeric', '', '0', 0],
  ['numeric', 'a loss of -$5', '5', 0],
  ['numeric', 'a loss of -$5', '-$5.00', 1],
  ['numeric', 'x = –3', '-3', 1],
  ['numeric', '1/2', '2', 0],
  ['numeric', '10/2', '5', 0],
  ['numeric', '10/2 = 5', '5', 1],
  ['numeric', '$\\frac{1}{2}$', '1/2', 1],
  ['numeric', '0.5', '1/2', 1],
  ['numeric', '\\boxed{1{,}000}', '1000', 1],
  ['numeric', '1\u202f000', '1,000', 1],
  ['numeric', 'It is 1 000.', '1000', 1],
  ['numeric', '1 000', '0', 0],
  ['numeric', '-12 345 678.5', '-12345678.5', 1],
  ['numeric', '1 000,5', '1000.5', 1],
  ['numeric', '1000', '1 000', 1],
  ['numeric', "CHF 1'000", '1000', 1],
  ['numeric', '1_000', '1000', 1],
  ['numeric', '$1\\,000\\ 000$', '1000000', 1],
  ['numeric', '1.000.000', '1000000', 1],
  ['numeric', '1.234,5', '1234.5', 1],
  ['numeric', '1,00,000', '100000', 1],
  ['numeric', '1.000', '1', 1],
  ['numeric', 'in 2024 100', '100', 1],
  ['numeric', '0.5 100', '100', 1],
  ['numeric', '7 1000', '1000', 1],
  ['numeric', '1\n200', '200', 1],
  [{ kind: 'regex', pattern: '^\\p{L}+$' }, 'été', null, 1],
  [{ kind: 'numeric', tolerance: 0.1 }, '1.1', '1', 1],
  [{ kind: 'numeric', tolerance: 0.1 }, '1.11', '1', 0],
  [{ kind: 'regex', pattern: '^yes$' }, ' yes\n', null, 1],
  ['regex', 'no', '^y', 0],
  [PERSON, '```json\n{"age": 3}\n```', null, 1],
  [PERSON, '{"age": -3}', null, 0],
  [PERSON, '{}', null, 0],
  [PERSON, '{"age": 3', null, 0],
  ['json', 'null', '{"type": "null"}', 1],
])('%j scores %j against %j as %d', (reward, completion, answer, expected) => {
  expect(builtinReward(rewardOf(reward) as BuiltinReward, inputOf(completion, answer))).toBe(expected);
});

test.each([
  ['numeric', '0,125', /not a number/],
  ['numeric', '1/0', /not a number/],
  ['regex', '\\Ayes\\Z', /reads \\A as a letter/],
  ['json', '{"age": 3}', /Unrecognized key: "age"/],
  ['json', '{"type": "objekt"}', /at \/type/],
  ['json', '{"required": "age"}', /at \/required/],
  ['json', '{"properties": {"age": "number"}}', /at \/properties\/age/],
  ['json', '{"items": {"pattern": "("}}', /Invalid regular expression/],
  ['json', '{"$ref": "#"}', /references form a cycle/],
  ['json', '{"const": 1, "minimum": 0, "exclusiveMinimum": true}', /give those as numbers/],
  ['json', '{"$ref": "#/a"}', /#\/a is not defined/],
  ['json', '{"items": {"$ref": "#/$defs/a"}}', /#\/\$defs\/a is not defined/],
])('%s refuses the answer %s', (reward, answer, problem) => {
  expect(answerProblem(rewardOf(reward), answer)).toMatch(problem);
});

const draft = (number: number) => ({ $schema: `http://json-schema.org/draft-0${number}/schema#` });
test.each([
  [{ items: [{ type: 'string' }], additionalItems: false }, ['a'], ['a', 1]],
  [{ $recursiveAnchor: true, type: 'array', items: { $recursiveRef: '#' } }, [[]], [1]],
  [{ ...draft(4), const: 1 }, 1, 2],
  [{ ...draft(4), minimum: 1, exclusiveMinimum: true }, 2, 1],
  [{ properties: { contains: {}, n: { minimum: 0, exclusiveMinimum: true } } }, { n: 0.5 }, { n: 0 }],
  [{ ...draft(4), exclusiveMinimum: 3 }, 4, 2],
  [{ type: 'array', items: { $ref: '#' } }, [[]], [1]],
  [{ ...draft(7), $defs: { a: { type: 'string' } }, items: { $ref: '#/$defs/a' } }, ['a'], [1]],
  [{ definitions: { a: { type: 'string' }, b: { $ref: '#/definitions/a' } }, $ref: '#/definitions/b' }, 'a', 1],
  [
    { ...draft(4), $defs: { a: { type: 'string' }, b: { $ref: '#/$defs/a' } }, items: { $ref: '#/$defs/b' } },
    ['a'],
    [1],
  ],
  [{ ...draft(7), type: 'string', contentSchema: { type: 'object' } }, 'a', 1],
  [{ dependencies: { a: { required: ['b'] } } }, { a: 1, b: 1 }, { a: 1 }],
  [{ items: [{ type: 'string' }] }, ['a'], [1]],
  [{ ...draft(6), type: 'string' }, 'a', 1],
  [{ ...draft(7), prefixItems: [{ type: 'string' }] }, ['a'], [1]],
  [{ ...draft(7), dependentRequired: { a: ['b'] } }, { a: 1, b: 1 }, { a: 1 }],
  [{ $schema: 'https://example.org/own', required: ['a'], default: { $ref: '#/data' } }, { a: 1 }, {}],
])('applies every keyword of %j, whichever draft it declares', (schema, good, bad) => {
  const [reward, answer] = [rewardOf('json') as BuiltinReward, JSON.stringify(schema)];
  expect(answerProblem(reward, answer)).toBeUndefined();
  expect([good, bad].map((value) => builtinReward(reward, inputOf(JSON.stringify(value), answer)))).toEqual([1, 0]);
});

test('accepts references, extensions and properties that are named like keywords', () => {
  const schema = {
    $defs: { Tag: { enum: ['a'], title: 'Tag', 'x-order': 1 } },
    properties: { type: { $ref: '#/$defs/Tag' }, note: { type: ['string', 'null'], default: null } },
    additionalProperties: false,
  };
  expect(answerProblem(rewardOf('json'), JSON.stringify(schema))).toBeUndefined();
});

test('says how to name a program that cannot be started', async () => {
  const scorer = new Scorer(rewardOf({ kind: 'command', command: ['python3 reward.py'] }), folder);
  await expect(scorer.score([inputOf('a')], 'p.jsonl:3')).rejects.toMatchObject({
    what: expect.stringContaining('python3 reward.py was not found'),
    remedy: expect.stringContaining('[python3, reward.py]'),
  });
});

async function outcomesOf(scorer: Scorer, completions: readonly string[]): Promise<readonly unknown[]> {
  const outcomes = completions.map((text) => scorer.score([inputOf(text)], 'p.jsonl:3').catch(({ what }) => what));
  return Promise.all(outcomes).finally(() => scorer.close());
}

test('a pattern that backtracks without end is stopped', async () => {
  const scorer = new Scorer(rewardOf({ kind: 'regex', pattern: '^(a+)+$' }), folder, 0.05);
  expect(await outcomesOf(scorer, [`${'a'.repeat(80)}!`])).toEqual([expect.stringMatching(/took longer.*p\.jsonl:3/)]);
});

test('a function that fails is reported, and the next completion is still scored', async () => {
  const source = `export default async ({ completion }: { completion: string }) => {
    if (completion === 'throw') throw new Error('boom');
    if (completion === 'exit') process.exit(3);
    if (completion === 'hang') for (;;);
    return completion === 'text' ? '1' : Number(completion);
  };`;
  writeFileSync(path.join(folder, 'reward.ts'), source);
  const scorerWith = (timeoutS: number) =>
    new Scorer(rewardOf({ kind: 'function', file: 'reward.ts', timeoutS }), folder);
  expect(await outcomesOf(scorerWith(600), ['throw', 'NaN', 'Infinity', 'text', 'exit', '-0.5'])).toEqual([
    ...[/threw an error: boom/, /returned NaN/, /returned Infinity/, /'1' instead of a number/, /crashed/].map((what) =>
      expect.stringMatching(what),
    ),
    [-0.5],
  ]);
  expect(await outcomesOf(scorerWith(0.05), ['hang'])).toEqual([expect.stringMatching(/took longer than 0.05 s/)]);
});

test('a command gets the completion as data, and its failures are reported', async () => {
  const source = `const { completion } = JSON.parse(require('fs').readFileSync(0, 'utf8'));
    if (completion === 'fail') { console.error('boom'); process.exit(2); }
    if (completion === 'hang') setInterval(() => {}, 1000);
    else if (completion !== 'silent') console.log('log line\\n' + completion.length);`;
  writeFileSync(path.join(folder, 'reward.cjs'), source);
  const scorerWith = (timeoutS: number) =>
    new Scorer(rewardOf({ kind: 'command', command: [process.execPath, 'reward.cjs'], timeoutS }), folder);
  expect(await outcomesOf(scorerWith(600), ['"; $(x)', 'fail', 'silent'])).toEqual([
    [7],
    expect.stringMatching(/failed \(2\): boom/),
    expect.stringMatching(/printed "" instead of a number/),
  ]);
  expect(await outcomesOf(scorerWith(0.05), ['hang'])).toEqual([expect.stringMatching(/took longer/)]);
});
