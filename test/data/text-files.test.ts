import { spawnSync } from 'node:child_process';
import { appendFileSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import * as fc from 'fast-check';
import { afterAll, describe, expect, it } from 'vitest';
import { openFiles, openWhole, type Passages, readingNotices } from '../../src/data/text/corpus.ts';
import { columnsToRead } from '../../src/data/text/records.ts';
import { splitJsonRecords } from '../../src/util/formats/json-records.ts';

const root = path.resolve(import.meta.dirname, '../..');
const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-text-files-'));
afterAll(() => rmSync(folder, { recursive: true }));

function write(name: string, content: string | Uint8Array): string {
  const file = path.join(mkdtempSync(path.join(folder, 'case-')), name);
  writeFileSync(file, content);
  return file;
}
const documentsOf = (passages: Passages) => [...passages.documents()].map(({ source: _, ...document }) => document);
const joined = (passages: Passages): string => [...passages.documents()].map(({ text }) => text).join('');

/** python/tests/builtin/test_records.py runs the same cases. */
interface Case {
  readonly title: string;
  readonly name: string;
  readonly content: string;
  readonly encoding?: BufferEncoding;
  readonly field?: string;
  /** Set for what only an earlier reader refuses. The Python island refuses it in every version. */
  readonly version?: number;
  readonly documents?: readonly object[];
  readonly notices?: readonly string[];
  readonly error?: string;
}
const CASES = JSON.parse(readFileSync(path.join(root, 'test/fixtures/text-cases.json'), 'utf8')) as readonly Case[];

describe('text files', () => {
  const options = { addedTokens: { begin: '<s>', end: '</s>' } };
  const open = ({ name, content, encoding, field, version }: Case) =>
    openWhole(
      [write(name, Buffer.from(content, encoding))],
      field,
      version === undefined ? options : { ...options, version },
    );

  it.each(CASES.filter(({ error }) => error === undefined))('are read with $title', (each) => {
    const passages = open(each);
    expect(documentsOf(passages)).toEqual(each.documents);
    const notices = (each.notices ?? []).map((pattern) => expect.stringMatching(pattern));
    expect(readingNotices(passages.files, each.field, options)).toEqual(notices);
  });

  it.each(CASES.filter(({ error }) => error !== undefined))('are refused with $title', (each) => {
    expect(() => documentsOf(open(each))).toThrow(new RegExp(each.error!));
  });

  it('report the record number for an array on a single line', () => {
    const file = write('a.json', '[{"text": "a"}, {"text": "b"}, {"body": "c"}]');
    expect(() => documentsOf(openWhole([file]))).toThrow('a.json:1 (record 3) has no "text"');
  });

  it('explain why no text remains', () => {
    expect(() => openWhole([write('a.jsonl', '{"text": null}\n')])).toThrow(/holds no text\. Left out.*1 record/);
  });

  const MIB = 2 ** 20;

  it('are Windows-1252 even if the first accent comes late, unless UTF-8 came before it', () => {
    const late = Buffer.from(`${'a'.repeat(MIB + 9)}café`, 'latin1');
    expect(joined(openWhole([write('a.txt', late)])).slice(-5)).toBe('acafé');
    const mixed = write('a.txt', Buffer.concat([Buffer.from('é'), late]));
    expect(() => openWhole([mixed])).toThrow(/begins as UTF-8 and has another encoding/);
  });

  it.each([1, 2, 3])('keep a CRLF and a character whole %d bytes before the end of a chunk', (before) => {
    const start = 'a'.repeat(MIB - before);
    expect(joined(openWhole([write('a.txt', `${start}\r\nb`)])).slice(-3)).toBe('a\nb');
    expect(joined(openWhole([write('a.txt', `${start}🌳\r\n`)])).slice(-4)).toBe('a🌳\n');
  });

  it('are converted once, and again when they change', () => {
    const cache = path.join(folder, 'cache');
    const [file, clean] = [write('a.txt', 'a\r\n'), write('b.txt', 'b\n')];
    const read = () => joined(openWhole([file, clean], undefined, { folder: cache }));
    expect([read(), read()]).toEqual(['a\nb\n', 'a\nb\n']);
    expect(readdirSync(cache).filter((name) => name.endsWith('.txt'))).toHaveLength(1);
    appendFileSync(file, 'c\r\n');
    expect(read()).toBe('a\nc\nb\n');
  });
});

it('selects the Parquet columns of any layout case-insensitively, including those that can reject a row', () => {
  const alpaca = ['Instruction', 'Input', 'Output', 'system', 'weight', 'image'];
  expect(columnsToRead(['id', ...alpaca], undefined)).toEqual(alpaca);
  expect(columnsToRead(['TEXT', 'image', 'url'], undefined)).toEqual(['TEXT']);
  expect(columnsToRead(['body', 'weight'], undefined)).toEqual([]);
  expect(columnsToRead(['body', 'text'], 'Body')).toEqual(['body']);
});

describe('random files read the same as their clean equivalents', () => {
  const RUNS = { seed: 40, numRuns: 100 };
  const ENCODINGS: Readonly<Record<string, (text: string) => Uint8Array>> = {
    utf8: (text) => Buffer.from(text),
    utf8Marked: (text) => Buffer.from(`\ufeff${text}`),
    utf16le: (text) => Buffer.from(`\ufeff${text}`, 'utf16le'),
    utf16be: (text) => Buffer.from(`\ufeff${text}`, 'utf16le').swap16(),
    utf16Unmarked: (text) => Buffer.from(text, 'utf16le'),
    windows1252: (text) => Buffer.from(text.replaceAll('€', '\x80'), 'latin1'),
  };
  const saved = fc
    .tuple(fc.constantFrom(...Object.keys(ENCODINGS)), fc.constantFrom('\n', '\r\n', '\r'))
    .map(([encoding, lineEnd]) => ({ encoding, lineEnd }));
  const save = (name: string, text: string, how: { encoding: string; lineEnd: string }): string =>
    write(name, ENCODINGS[how.encoding]!(text.replaceAll('\n', how.lineEnd)));
  const words = fc
    .array(fc.constantFrom('café', '5€', ' ', '\n', '"', '\\', '}]', ',', '{[', 'NaN', '//', 'tree'), { maxLength: 12 })
    .map((list) => `The ${list.join('')}`);

  it('text, with the same held-out part and shards', async () => {
    const partsOf = (file: string) => {
      const corpus = openFiles([file], 0.2);
      return [corpus.validation, corpus.shard(0, 2), corpus.shard(1, 2)].map(joined);
    };
    await fc.assert(
      fc.property(fc.array(words, { minLength: 1 }), saved, (lines, how) => {
        const text = lines.join('\n');
        expect(partsOf(save('a.txt', text, how))).toEqual(partsOf(write('a.txt', text)));
      }),
      { ...RUNS, numRuns: 40 },
    );
  });

  const message = (role: string, content: unknown) => ({ role, content });
  const asText = (_: string, text: string) => ({ text });
  const asPair = (prompt: string, text: string) => ({ prompt, text });
  const asChat = (q: string, a: string) => ({
    text: `${q}\n${a}`,
    conversation: { messages: [message('user', q), message('assistant', a)] },
  });
  type Make = (question: string, answer: string) => object;
  const LAYOUTS: readonly (readonly [record: Make, document: Make])[] = [
    [(_, text) => ({ text }), asText],
    [(prompt, completion) => ({ prompt, completion }), asPair],
    [(prompt, response) => ({ prompt, response }), asPair],
    [(instruction, output) => ({ instruction, input: '', output }), asChat],
    [(q, a) => ({ messages: [message('User', q), message('ASSISTANT', [{ type: 'text', text: a }])] }), asChat],
    [(q, a) => ({ prompt: [message('user', q)], completion: [message('assistant', a)] }), asChat],
    [(q, a) => ({ conversations: [q, a].map((value, i) => ({ from: ['human', 'gpt'][i], value })) }), asChat],
  ];
  const CONTAINERS: readonly ((records: readonly object[]) => string)[] = [
    (records) => records.map((record) => JSON.stringify(record)).join('\n'),
    (records) => records.map((record) => JSON.stringify(record, null, 2)).join('\n\n'),
    (records) => JSON.stringify(records),
    (records) => JSON.stringify(records, null, '\t'),
  ];
  const record = fc.record({
    layout: fc.nat(LAYOUTS.length - 1),
    question: words,
    answer: words,
    isUpperCase: fc.boolean(),
    isMerged: fc.boolean(),
  });

  it('records in any layout, container and encoding', async () => {
    await fc.assert(
      fc.property(fc.array(record, { minLength: 1 }), fc.nat(CONTAINERS.length - 1), saved, (list, container, how) => {
        const records = list.map(({ layout, question, answer, isUpperCase, isMerged }) => {
          const nulls = isMerged ? { text: null, prompt: null, completion: null, messages: null } : {};
          const entries = Object.entries({ ...nulls, ...LAYOUTS[layout]![0](question, answer) });
          return Object.fromEntries(entries.map(([name, value]) => [isUpperCase ? name.toUpperCase() : name, value]));
        });
        const file = save('a.json', CONTAINERS[container]!(records), how);
        expect(documentsOf(openWhole([file], undefined, { hasChatTemplate: true }))).toEqual(
          list.map(({ layout, question, answer }) => LAYOUTS[layout]![1](question, answer)),
        );
      }),
      RUNS,
    );
  });

  it('an array, with any chunk boundaries', async () => {
    const values = fc.array(fc.dictionary(words, fc.jsonValue({ maxDepth: 3 }), { maxKeys: 3 }), { maxLength: 4 });
    await fc.assert(
      fc.property(values, fc.integer({ min: 1, max: 9 }), (records, size) => {
        const text = JSON.stringify(records, null, 1);
        const chunks = text.match(new RegExp(`[^]{1,${size}}`, 'g'))!;
        const found = [...splitJsonRecords(chunks, { name: 'a', code: 'HELIO-1003' }, true)];
        expect(found.map(({ json }) => JSON.parse(json))).toEqual(JSON.parse(text));
      }),
      RUNS,
    );
  });
});

it('refuses records past the limits with file and line, in a heap of 128 MiB', () => {
  const first = '{"text": "a"}\n';
  const long = Buffer.alloc(66 * 2 ** 20, 'a');
  const files = [
    write('deep.jsonl', `${first}{"messages": [{"role": "user", "content": ${'['.repeat(1e5)}${']'.repeat(1e5)}}]}`),
    write('deep.json', `[\n${'['.repeat(1e5)}`),
    write('wide.jsonl', `${first}{"text": [${'[],'.repeat(4e6)}[]]}`),
    write('long.jsonl', `${first}{"text": "`),
    write('long.json', '[\n{"text": "'),
  ];
  for (const file of files.slice(3)) appendFileSync(file, long);
  const script = `
    import { openWhole } from ${JSON.stringify(pathToFileURL(path.join(root, 'src/data/text/corpus.ts')).href)};
    for (const file of process.argv.slice(1))
      try { for (const _ of openWhole([file]).documents()); } catch (error) { console.log(error.code, error.message); }`;
  const node = ['--max-old-space-size=128', '--input-type=module', '--eval', script];
  const { stdout, status } = spawnSync(process.execPath, [...node, ...files], { encoding: 'utf8' });
  expect(status).toBe(0);
  expect(stdout.trim().split('\n')).toEqual(
    [
      /^HELIO-1003 .*deep\.jsonl:2 is nested more than 100 levels/,
      /^HELIO-1003 .*deep\.json:2 is nested more than 100 levels/,
      /^HELIO-1003 .*wide\.jsonl:2 has more than 1,000,000 values/,
      /^HELIO-1003 .*long\.jsonl has a line of more than 64 MiB: line 2\./,
      /^HELIO-1003 .*long\.json:2 begins a record of more than 64 MiB/,
    ].map((pattern) => expect.stringMatching(pattern)),
  );
});

it('reads JSON Lines named .txt as plain text in a run that began with version 2', () => {
  const content = '{"text": "one"}\n';
  expect(joined(openWhole([write('a.txt', content)], undefined, { version: 2 }))).toBe(content);
});

it.each([
  ["pandas' index", '{"0":{"prompt":"a","completion":"b"},"1":{"prompt":"c","completion":"d"}}'],
  ['lists', '{"prompt": ["a", "c"], "completion": ["b", "d"]}'],
  ["pandas' default", '{"prompt":{"0":"a","7":"c"},"completion":{"0":"b","7":"d"}}'],
  [
    "pandas' split",
    '{\n "columns": ["prompt", "completion"],\n "index": [0, 1],\n "data": [["a", "b"], ["c", "d"]]\n}',
  ],
])('reads column-oriented JSON: %s', (_, content) => {
  expect(documentsOf(openWhole([write('a.json', content)]))).toEqual([
    { prompt: 'a', text: 'b' },
    { prompt: 'c', text: 'd' },
  ]);
});
