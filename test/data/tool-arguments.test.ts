import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { readToolCalls } from '../../src/data/answers/tool-calls.ts';
import { chatEncoder } from '../../src/data/chat/encode-chat.ts';
import { openWhole, readingNotices } from '../../src/data/text/corpus.ts';
import { digestOf } from '../../src/data/text/record-index.ts';
import { unpackFiles } from '../../src/data/text/unpack.ts';
import { idOf } from '../../src/data/token-stream.ts';
import { loadFolderTokenizer } from '../../src/ml/models/tokenizer-files.ts';
import { exactJson } from '../../src/util/formats/exact-json.ts';
import { FIXTURES } from '../ml/models/reference.ts';
import { PYTHON } from '../pytorch/python.ts';

/** The arguments are written as Python's `json.dumps` writes them, so the model must see them exactly so. */

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-arguments-'));
afterAll(() => rmSync(folder, { recursive: true }));

const TEMPLATE = `{% if tools %}{{ tools | map(attribute='function.name') | join }}{% endif %}{% for m in messages %}\
{{ m.content }}{% for c in m.tool_calls or [] %}{{ c.function.name }}{{ c.function.arguments | tojson }}{% endfor %}<|im_end|>{% endfor %}`;
const tokenizer = { ...loadFolderTokenizer(`${FIXTURES}/tokenizers/qwen`).tokenizer, chatTemplate: TEMPLATE };

const ARGUMENTS = [
  '{"id": 1234567890123456789, "rate": 1.0, "plan": {"9": 1e+21, "2": [2.0, 1e-07]}, "minutes": 20}',
  '{"id": 2, "plan": {"2": []}, "until": null}',
];
const SCHEMA =
  '{"id": {"type": "integer"}, "rate": {"type": "number"}, "plan": {"type": "object"}, "minutes": {"type": "integer"}, "until": {"type": ["string", "null"]}}';
const TOOLS = `[{"type": "function", "function": {"name": "f", "parameters": {"properties": ${SCHEMA}}}}]`;
const messagesOf = (given: string): string =>
  `[{"role": "user", "content": "?"}, {"role": "assistant", "weight": 1.0, "tool_calls": [{"function": {"name": "f", "arguments": ${given}}}]}]`;
const recordOf = (given: string): string => `{"messages": ${messagesOf(given)}, "tools": ${TOOLS}}`;
const cell = (text: string): string => `"${text.replaceAll('"', '""')}"`;

async function read(name: string, content?: string, version = 5, chatTemplate = TEMPLATE) {
  const file = path.join(folder, name);
  if (content !== undefined) writeFileSync(file, content);
  const options = { folder, version, hasChatTemplate: true };
  const passages = openWhole(await unpackFiles([file], { ...options, field: undefined }), undefined, options);
  const documents = [...passages.documents()];
  const encode = chatEncoder({ ...tokenizer, chatTemplate });
  return {
    documents,
    texts: documents.map(({ conversation }) =>
      tokenizer.decode(encode(conversation!, name)[0]!.map(idOf)).slice('f?f'.length),
    ),
    notices: readingNotices(passages.files, undefined, options).join('\n'),
  };
}

it.each([
  ['lines.jsonl', ARGUMENTS.map(recordOf).join('\n')],
  ['strings.jsonl', ARGUMENTS.map((each) => recordOf(JSON.stringify(each))).join('\n')],
  ['array.json', `[\n${ARGUMENTS.map(recordOf).join(',\n')}\n]`],
  [
    'columns.json',
    `{"messages": {${ARGUMENTS.map((each, i) => `"${i}": ${messagesOf(each)}`)}}, "tools": {"0": ${TOOLS}, "1": ${TOOLS}}}`,
  ],
  ['cells.csv', `messages,tools\n${ARGUMENTS.map((each) => `${cell(messagesOf(each))},${cell(TOOLS)}\n`).join('')}`],
])('the arguments in %s reach the model unchanged', async (name, content) => {
  const { texts } = await read(name, content);
  expect(texts).toEqual(ARGUMENTS);
});

it.skipIf(PYTHON === undefined)('the arguments in Parquet lose the nulls and floats that Arrow adds', async () => {
  const given = [ARGUMENTS[0]!, '{"id": 2, "plan": {"2": []}}', '{"minutes": 0.5}'];
  const records = given.map((each) => recordOf(each).replace(/, "until": \{.*?\}/, ''));
  const write =
    'import json, sys, pyarrow as a, pyarrow.parquet as p; p.write_table(a.Table.from_pylist(json.load(sys.stdin)), sys.argv[1])';
  execFileSync(PYTHON!, ['-c', write, path.join(folder, 'a.parquet')], { input: `[${records}]` });
  const { texts, notices } = await read('a.parquet');
  expect(texts).toEqual(given);
  expect(notices).toContain('Null arguments, which Parquet stores for omitted ones, are left out');
  expect((await read('a.parquet', undefined, 4)).texts[1]).toContain('"minutes": null');
});

it('a null that JSON states against the schema is kept and reported', async () => {
  const { texts, notices } = await read('null.jsonl', recordOf('{"minutes": null}'));
  expect([texts, notices]).toEqual([['{"minutes": null}'], expect.stringContaining('the tool does not allow')]);
});

it('a run that began with version 4 of the reader keeps its tokens and its split', async () => {
  const { texts, documents } = await read('old.jsonl', recordOf(ARGUMENTS[0]!), 4);
  // From release 0.5.0.
  expect(texts).toEqual([
    '{"id": 1234567890123456800, "rate": 1, "plan": {"2": [2, 1e-7], "9": 1e+21}, "minutes": 20}',
  ]);
  expect(digestOf(documents[0]!)).toBe('q/GArRdM02IFdtmRj5NJ6n6uK0M=');
});

it("a model's call keeps its numbers on the way to the client", () => {
  const written = `<tool_call>{"name": "f", "arguments": ${ARGUMENTS[0]}}</tool_call>`;
  const { calls } = readToolCalls(written, JSON.parse(TOOLS))!;
  expect(exactJson(calls[0]!.arguments)).toBe(ARGUMENTS[0]!.replaceAll(' ', '').replace('e-07', 'e-7'));
});
