import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { gzipSync, zstdCompressSync } from 'node:zlib';
import { parquetWriteBuffer } from 'hyparquet-writer';
import { afterAll, describe, expect, it } from 'vitest';
import { readPrompts } from '../../src/coordinator/rl/prompts.ts';
import { chatEncoder, promptRenderer } from '../../src/data/chat/encode-chat.ts';
import type { NamedFields } from '../../src/data/named-fields.ts';
import { ReadingReport } from '../../src/data/reading-report.ts';
import type { JsonObject } from '../../src/data/record-fields.ts';
import { encodeTask } from '../../src/data/tasks/encode-task.ts';
import { pythonString } from '../../src/data/tasks/python-text.ts';
import { loadTask } from '../../src/data/tasks/read-task.ts';
import { type Document, openWhole, readingNotices } from '../../src/data/text/corpus.ts';
import { documentOf, documentOfRecord } from '../../src/data/text/records.ts';
import { unpackFiles } from '../../src/data/text/unpack.ts';
import { idOf, isMasked } from '../../src/data/token-stream.ts';
import { rowOf, workbookOf } from '../util/formats/workbook-writer.ts';
import { markerTokenizer, simpleTemplate } from './marker-tokenizer.ts';

/** Every format with every layout gives training, RL and tasks the same prompt and answer. */

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-consumers-'));
afterAll(() => rmSync(folder, { recursive: true }));

const cellsOf = (record: JsonObject, write: (value: unknown) => string = JSON.stringify): string[] =>
  Object.values(record).map((value) => (typeof value === 'string' ? value : write(value)));
const csv = (record: JsonObject, delimiter: string, cells = cellsOf(record)): string =>
  `${Object.keys(record).join(delimiter)}\n${cells.map((cell) => `"${cell.replaceAll('"', '""')}"`).join(delimiter)}\n`;

const FORMATS: Record<string, (record: JsonObject) => string | Uint8Array> = {
  jsonl: (record) => JSON.stringify(record),
  json: (record) => JSON.stringify({ data: [record] }, null, 2),
  'jsonl.zst': (record) => Buffer.concat(['\n', JSON.stringify(record)].map((frame) => zstdCompressSync(frame))),
  csv: (record) => csv(record, ','),
  'pandas.csv': (record) => csv(record, ',', cellsOf(record, pythonString)),
  'excel.csv': (record) => `\ufeff${csv(record, ';').replaceAll('\n', '\r\n')}`,
  'pasted.csv': (record) => `\`\`\`csv\n${csv(record, ', ')}\`\`\`\n`,
  'tsv.gz': (record) => gzipSync(csv(record, '\t')),
  xlsx: (record) =>
    workbookOf({ About: rowOf(1, ['Notes']), Data: rowOf(1, Object.keys(record)) + rowOf(2, cellsOf(record)) }),
  parquet: (record) =>
    new Uint8Array(
      parquetWriteBuffer({ columnData: Object.entries(record).map(([name, value]) => ({ name, data: [value] })) }),
    ),
};

let written = 0;
function write(format: string, record: JsonObject | string): string {
  const file = path.join(folder, `${written++}.${format}`);
  writeFileSync(file, typeof record === 'string' ? record : FORMATS[format]!(record));
  return file;
}

const tokenizer = markerTokenizer(simpleTemplate());
const spell = (ids: readonly number[]): string => ids.map((id) => tokenizer.tokenOf(idOf(id))).join('');
const OPTIONS = { folder: path.join(folder, 'cache'), field: undefined, hasChatTemplate: true };
const open = async (file: string) => openWhole(await unpackFiles([file], OPTIONS), undefined, OPTIONS);
const EXACT = { reward: { kind: 'exact', ignoreCase: false } } as const;

const Q = 'Café, "it\'s";\nwhy?';
const user = (content: string) => ({ role: 'user', content });
const assistant = (content: string) => ({ role: 'assistant', content });
const asked = (content: string): string => `<user>${content}<end><assistant>`;
const [YES, NO] = [assistant('Yes'), assistant('No')];
const SYSTEM = `<system>S<end>${asked(Q)}`;
const LATER = `${asked('Hi')}Ho<end>${asked(Q)}`;
const EARLIER = [user('Hi'), assistant('Ho'), user(Q)];
const shareGpt = (from: string, value: string) => ({ from, value });

/** The masked and the trained text. A text prompt is shown as the user's message that RL and tasks make of it. */
function split({ prompt, text, conversation }: Document): readonly string[] {
  if (conversation === undefined) return [asked(prompt!), text];
  const ids = chatEncoder(tokenizer)(conversation, '')[0]!;
  return [spell(ids.filter(isMasked)), tokenizer.decode(ids.filter((id) => !isMasked(id)))];
}

describe.each<[string, JsonObject, string?]>([
  ['prompt and completion', { Prompt: Q, Completion: 'Yes' }],
  ['Alpaca', { instruction: Q, input: 'More', output: 'Yes' }, asked(`${Q}\n\nMore`)],
  ['a system prompt', { system: 'S', query: Q, response: 'Yes' }, SYSTEM],
  ['MATH', { problem: Q, solution: 'Yes' }],
  ['BIG-bench', { input: Q, target: 'Yes' }],
  ['accepted answers', { query: Q, answers: ['Yes', 'Aye'] }],
  ['verl', { prompt: [user(Q)], reward_model: { style: 'rule', ground_truth: 'Yes' } }],
  ['messages', { messages: [{ role: 'system', content: 'S' }, user(Q), YES] }, SYSTEM],
  ['ShareGPT', { conversations: [shareGpt('human', Q), shareGpt('gpt', 'Yes')] }],
  ['conversational completion', { prompt: EARLIER, completion: [YES] }, LATER],
  [
    'tools and template arguments',
    { prompt: Q, answer: 'Yes', tools: [{ name: 'f' }], chat_template_kwargs: { enable_thinking: false } },
    `fquick${asked(Q)}`,
  ],
  ['pair', { prompt: Q, chosen: 'Yes', rejected: 'No' }],
  ['pair of whole texts', { chosen: `${Q}\nYes`, rejected: `${Q}\nNo` }, asked(`${Q}\n`)],
  ['pair of messages', { prompt: EARLIER, chosen: [YES], rejected: [NO] }, LATER],
  ['pair of whole conversations', { chosen: [...EARLIER, YES], rejected: [...EARLIER, NO] }, LATER],
  ['pair with history', { instruction: Q, history: [['Hi', 'Ho']], chosen: 'Yes', rejected: 'No' }, LATER],
  ['pair of UltraFeedback', { prompt: Q, chosen: [user(Q), YES], rejected: [user(Q), NO], messages: [user(Q), YES] }],
  ['pair of Orca', { system: 'S', input: Q, chosen: 'Yes', rejected: 'No' }, SYSTEM],
  [
    'pair of ShareGPT',
    { conversations: [shareGpt('human', Q)], chosen: shareGpt('gpt', 'Yes'), rejected: shareGpt('gpt', 'No') },
  ],
  ['pair of OpenAI', { input: { messages: [user(Q)] }, preferred_output: [YES], non_preferred_output: [NO] }],
])('%s', (name, record, prompt = asked(Q)) => {
  it.each(Object.keys(FORMATS))('in %s', async (format) => {
    const file = write(format, { ...record, topic: 'trees' });
    const corpus = await open(file);
    const [document] = corpus.documents();
    expect(split(document!)).toEqual([prompt, 'Yes']);
    expect(document!.rejected && split(document!.rejected)).toEqual(
      name.startsWith('pair') ? [prompt, 'No'] : undefined,
    );
    expect(readingNotices(corpus.files, undefined, OPTIONS).join()).toMatch(/not trained on: .*"topic"/);

    const report = new ReadingReport();
    const { content, template, answer } = (await readPrompts([file], EXACT, { chat: true, report }))[0]!;
    const messages = typeof content === 'string' ? [user(content)] : content;
    expect([promptRenderer(tokenizer)({ ...template, messages }, ''), answer]).toEqual([prompt, 'Yes']);
    expect(report.unreadFields()).toContain('topic');

    const encoded = encodeTask(await loadTask(file, { chat: true }), tokenizer, 999);
    if (encoded.kind !== 'generation') throw new Error('not a generation task');
    expect([spell(encoded.items[0]!), encoded.task.items[0]!.targets[0]]).toEqual([prompt, 'Yes']);
    expect(encoded.task.notices[0]).toMatch(/not used: .*topic/);
  });
});

it.each([
  { question: 'Q', choices: ['x', 'y'], answer: 1 },
  { question: 'Q', choices: { text: ['x', 'y'], label: ['1', '2'] }, answerKey: '2' },
  { question: 'Q', A: 'x', B: 'y', answer: 'B' },
])('multiple choice works everywhere: %j', async (record) => {
  for (const file of Object.keys(FORMATS).map((format) => write(format, record))) {
    expect([...(await open(file)).documents()].map(split)).toEqual([[asked('Q\nA. x\nB. y'), 'B']]);
    expect(await readPrompts([file], EXACT, { chat: true })).toMatchObject([{ content: 'Q\nA. x\nB. y', answer: 'B' }]);
    expect((await loadTask(file)).items).toMatchObject([{ gold: [1] }]);
  }
});

it('a table keeps its cells as written, below a title', async () => {
  const corpus = await open(write('csv', 'Export, May, draft\n\nprompt;completion\n"a\nb"; 1.50\nTotal;[1]\n'));
  expect([...corpus.documents()]).toMatchObject([
    { prompt: 'a\nb', text: ' 1.50' },
    { prompt: 'Total', text: '[1]', source: expect.stringMatching(/csv:6$/) },
  ]);
  expect(readingNotices(corpus.files)).toEqual([expect.stringMatching(/skipped 1 line above the header/)]);
});

it.each([
  ['review,label\nFine,1', /model\.base.*data\.promptField to "review" and data\.completionField to "label"/],
  ['month,sales\n1,2', /is a table, not text/],
  ['prompt,completion,label\na,b,FALSE', /csv:2 .*marks an answer to avoid/],
  ['prompt,completion,image\na,b,c.png', /reads only text/],
  ['question,choices,answer\na,"[1, 0]",1', /may be the text of a choice or an index/],
  [`prompt,answer\n"[{'role': 'user', 'content': 'cut",b`, /not valid JSON/],
])('training refuses %j', async (content, message) => {
  const file = write('csv', content);
  await expect(open(file)).rejects.toThrow(message);
});

describe.each<[JsonObject, string, string]>([
  [{ order: Q, json: '{"a": 1}' }, 'order', 'json'],
  [{ Text: Q, Label: 0 }, 'text', 'label'],
  [{ text: Q, label: false }, 'text', 'label'],
  [{ text: Q, label: 'FALSE' }, 'text', 'label'],
  [{ a: Q, b: 'Yes', system: 'S' }, 'a', 'b'],
  [{ input: Q, weight: 2.5, context: 'C' }, 'input', 'weight'],
  [{ output: Q, context: 'Yes' }, 'output', 'context'],
  [{ stem: Q, key: 1, choices: ['No', 'Yes'] }, 'stem', 'key'],
])('named fields of %j', (record, prompt, completion) => {
  const [first, second, ...others] = Object.entries(record);
  const renamed = { instruction: first![1], output: second![1], ...Object.fromEntries(others) };
  it.each(['jsonl', 'csv', 'xlsx', 'parquet'])('are read like instruction and output in %s', async (format) => {
    for (const hasChatTemplate of [true, false]) {
      const read = async (content: JsonObject, field?: NamedFields) => {
        const options = { ...OPTIONS, hasChatTemplate, field };
        const passages = openWhole(await unpackFiles([write(format, content)], options), field, options);
        return Array.from(passages.documents(), ({ source: _, ...document }) => document);
      };
      const expected = await read(renamed);
      expect(expected).toHaveLength(1);
      expect(await read(record, { prompt, completion })).toEqual(expected);
    }
  });
});

it('named fields may be nested, take precedence over known layouts, and keep the spelling of numbers', () => {
  const read = (json: string, prompt: string, completion: string) => documentOf(json, 'a:1', { prompt, completion });
  const line = '{"text": "T", "prompt": "P", "output": "O", "pair": {"en": "sun", "de": "Sonne"}, "price": 1.50}';
  expect(read(line, 'pair.en', 'pair.de')).toMatchObject({ prompt: 'sun', text: 'Sonne' });
  expect(read(line, 'text', 'price')).toMatchObject({ prompt: 'T', text: '1.50' });
  expect(() => read(line, 'text', 'cost')).toThrow(/has no "cost"; it has "text".*Correct data\.completionField/);
});

it('a pair needs one prompt and two different answers', () => {
  const report = new ReadingReport();
  const read = (record: JsonObject) => documentOfRecord(record, 'a:1', undefined, { report });
  expect(() => read({ chosen: [user('a'), YES], rejected: [user('b'), NO] })).toThrow(/do not share a prompt/);
  expect(['b', ''].map((rejected) => read({ prompt: 'a', chosen: 'b', rejected }))).toEqual([undefined, undefined]);
  expect(report.notices().join()).toMatch(/are the same.*is empty/);
  expect(read({ chosen: 'It is blue', rejected: 'It is black' })).toMatchObject({ prompt: 'It is', text: ' blue' });
});
