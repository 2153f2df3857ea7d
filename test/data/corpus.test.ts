import { mkdirSync, mkdtempSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { gzipSync } from 'node:zlib';
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { openWhole, type Passages } from '../../src/data/text/corpus.ts';
import { openCorpus, openDocuments } from '../shared/open-corpus.ts';

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-corpus-'));
const file = (name: string, content: string | Uint8Array): string => {
  writeFileSync(path.join(folder, name), content);
  return name;
};
const texts = (passages: Passages): readonly string[] => [...passages.documents()].map((d) => d.text);
const joined = (passages: Passages): string => texts(passages).join('');
const read = (...names: readonly string[]) => texts(openDocuments(names, folder));

const UTF16 = /utf16\.(txt|jsonl) is not UTF-8: it looks like (UTF-16(?:LE)?)\. Convert it: iconv -f \2 -t UTF-8/;

describe('reading a corpus', () => {
  it('reads text files by glob, in order of their names', () => {
    file('b.txt', 'second');
    file('a.txt', 'first');
    expect(read('[ab].txt')).toEqual(['first', 'second']);
  });

  it('reads one document per line from JSON Lines, and separates prompts from completions', () => {
    file('c.jsonl', '{"text": "one"}\n\n{"prompt": "two?", "completion": "yes", "id": 7}');
    expect([...openDocuments(['c.jsonl'], folder).documents()]).toEqual([
      { source: path.join(folder, 'c.jsonl:1'), text: 'one' },
      { source: path.join(folder, 'c.jsonl:3'), prompt: 'two?', text: 'yes' },
    ]);
  });

  it('reads a long text in pieces, marked as continued', () => {
    const line = `${'é'.repeat(50)}\n`;
    const long = line.repeat(30_000);
    file('long.txt', long);
    const pieces = [...openDocuments(['long.txt'], folder).documents()];
    expect(pieces.length).toBeGreaterThan(2);
    expect(pieces.map((p) => p.text).join('')).toBe(long);
    expect(pieces.map((p) => p.continues === true)).toEqual(pieces.map((_, i) => i < pieces.length - 1));
  });

  it.each([
    ['a missing file', () => 'missing.txt', /missing\.txt .*matches no file.*Correct the path/s],
    [
      'a folder without text',
      () => {
        mkdirSync(path.join(folder, 'pictures'), { recursive: true });
        file('pictures/a.png', 'x');
        return 'pictures';
      },
      /pictures.*is a folder without text.*\.jsonl/,
    ],
    ['a table', () => file('sales.csv', 'month,sales\n1,2\n'), /sales\.csv is a table.*target: COLUMN/],
    ['an empty file', () => file('empty.txt', ''), /empty\.txt is empty/],
    ['only whitespace', () => file('blank.txt', ' \n\n'), /holds no text/],
    [
      'Cyrillic text, which Windows-1252 would garble',
      () => file('cp1251.txt', Buffer.from([0xcf, 0xf0, 0xe8, 0xe2, 0xe5, 0xf2, 0x2c, 0x20, 0xec, 0xe8, 0xf0])),
      /another alphabet, such as Windows-1251.*Save it as UTF-8/,
    ],
    [
      'compressed data without a matching extension',
      () => file('packed.txt', gzipSync('text')),
      /looks like gzip\. Append \.gz/,
    ],
    ['a line that is not JSON', () => file('bad.jsonl', '{"text": "a"}\nnope\n'), /bad\.jsonl:2 is not JSON/],
    [
      'a line without text',
      () => file('no.jsonl', '{"body": "a"}\n'),
      /no\.jsonl:1 has no "text" that is a string.*it has "body".*data\.field/s,
    ],
    ['a PDF', () => file('book.txt', '%PDF-1.7\n1 0 obj'), /book\.txt is not UTF-8: it looks like PDF/],
    ['a line that is not an object', () => file('number.jsonl', '7\n'), /number\.jsonl:1 is not JSON/],
  ])('refuses %s', (_, make, message) => {
    expect(() => read(make())).toThrow(message);
  });

  it.each([
    [
      'invalid UTF-8',
      () => file('latin.txt', Uint8Array.of(0x63, 0x61, 0x66, 0xe9)),
      /latin\.txt is not UTF-8: it looks like WINDOWS-1252\..*iconv -f WINDOWS-1252 -t UTF-8/,
    ],
    [
      'Windows-1252, even late in the file',
      () =>
        file('windows.txt', Buffer.concat([Buffer.from('plain text\n'.repeat(200_000)), Buffer.of(0x93, 0x61, 0x94)])),
      /windows\.txt is not UTF-8: it looks like WINDOWS-1252, from byte \d{7} on/,
    ],
    [
      'UTF-16 with a byte order mark',
      () => file('utf16.txt', Buffer.from('\ufeffUnicode, as Windows says', 'utf16le')),
      UTF16,
    ],
    ['UTF-16 without', () => file('utf16.jsonl', Buffer.from('{"text": "with no mark"}', 'utf16le')), UTF16],
    [
      'UTF-16 in the other byte order',
      () => file('utf16be.txt', Buffer.from('big end first', 'utf16le').swap16()),
      /utf16be\.txt is not UTF-8: it looks like UTF-16BE\..*iconv -f UTF-16BE -t UTF-8/,
    ],
    [
      'UTF-32',
      () => file('utf32.txt', Buffer.from([0xff, 0xfe, 0, 0, 0x61, 0, 0, 0])),
      /looks like UTF-32LE\..*iconv -f UTF-32LE /,
    ],
    ['a JSON array', () => file('list.json', '[{"text": "a"}]'), /list\.json:1 is not a JSON object.*older Heliotrope/],
  ])('still refuses %s in a run that began with version 1 of the reader', (_, make, message) => {
    expect(() => texts(openWhole([path.join(folder, make())], undefined, { version: 1 }))).toThrow(message);
  });
});

describe('the text field', () => {
  const lines = [
    { content: 'one', text: 'not this' },
    { content: null },
    { content: '', text: 'x' },
    { content: 'two' },
  ];
  it('is the one configured for the run, and a null value gives no document', () => {
    const place = path.join(folder, file('fields.jsonl', lines.map((line) => JSON.stringify(line)).join('\n')));
    expect(texts(openWhole([place], 'content'))).toEqual(['one', '', 'two']);
    expect(() => texts(openWhole([place], 'body'))).toThrow(/fields\.jsonl:1 has no "body".*Correct data\.field/);
    expect(() => texts(openWhole([place], '__proto__'))).toThrow(/has no "__proto__"/);
  });
});

describe('splitting and sharding', () => {
  const text = fc.string({ unit: fc.constantFrom('a', 'é', ' ', '\n'), minLength: 1, maxLength: 400 });
  let number = 0;
  const corpusOf = (contents: readonly string[]) => {
    number++;
    const names = contents.map((content, i) => file(`p${number}-${String(i).padStart(3, '0')}.txt`, `x${content}`));
    return { corpus: openCorpus(names, folder, 0.1), all: contents.map((content) => `x${content}`) };
  };

  it('gives every character of the training text to exactly one shard, in order', async () => {
    await fc.assert(
      fc.property(fc.array(text, { minLength: 1, maxLength: 6 }), fc.integer({ min: 1, max: 7 }), (contents, count) => {
        const { corpus } = corpusOf(contents);
        const shards = Array.from({ length: count }, (_, i) => joined(corpus.shard(i, count)));
        expect(shards.join('')).toBe(joined(corpus.training));
      }),
      { numRuns: 40 },
    );
  });

  it('holds out the end of each file if there are few files, and loses nothing', async () => {
    await fc.assert(
      fc.property(fc.array(text, { minLength: 1, maxLength: 4 }), (contents) => {
        const { corpus, all } = corpusOf(contents);
        const [training, validation] = [joined(corpus.training), joined(corpus.validation)];
        expect(training.length + validation.length).toBe(all.join('').length);
        if (contents.length === 1) expect(training + validation).toBe(all[0]);
      }),
      { numRuns: 40 },
    );
  });

  it('holds out whole files if there are many', () => {
    const { corpus } = corpusOf(Array.from({ length: 40 }, (_, i) => `text ${i}`));
    expect(texts(corpus.validation)).toEqual(['xtext 9', 'xtext 19', 'xtext 29', 'xtext 39']);
    expect(texts(corpus.training)).toHaveLength(36);
  });

  it('holds out whole lines of JSON Lines, and shards the others by line', () => {
    const lines = Array.from({ length: 60 }, (_, i) => JSON.stringify({ text: `line ${i} ${'.'.repeat(i)}` }));
    file('many.jsonl', `${lines.join('\n')}\n`);
    const corpus = openCorpus(['many.jsonl'], folder, 0.1);
    expect(texts(corpus.validation).map((t) => t.split(' ')[1])).toEqual(['9', '19', '29', '39', '49', '59']);
    const shards = Array.from({ length: 4 }, (_, i) => texts(corpus.shard(i, 4)));
    expect(shards.flat()).toEqual(texts(corpus.training));
    expect(shards.flat()).toHaveLength(54);
    expect(Math.min(...shards.map((s) => s.length))).toBeGreaterThan(5);
  });

  it.each([0.1, 0.3, 0.35, 0.4])('holds out a fraction %d of lines and of files', (share) => {
    file('share.jsonl', Array.from({ length: 1_000 }, (_, i) => `{"text": "${i}"}`).join('\n'));
    expect(texts(openCorpus(['share.jsonl'], folder, share).validation)).toHaveLength(Math.round(1_000 * share));
    const { corpus } = corpusOf(Array.from({ length: 40 }, (_, i) => `text ${i}`));
    expect(texts(corpus.validation)).toHaveLength(4);
  });

  it('counts lines across all files, skips blank ones, and keeps documents whole', () => {
    const names = Array.from({ length: 30 }, (_, f) =>
      file(
        `little${f}.jsonl`,
        [0, 1, 2].map((i) => `${JSON.stringify({ prompt: `${f}?`, completion: `answer ${3 * f + i}` })}\n\n`).join(''),
      ),
    );
    const corpus = openCorpus(names, folder, 0.1);
    expect(texts(corpus.validation)).toEqual([9, 19, 29, 39, 49, 59, 69, 79, 89].map((i) => `answer ${i}`));
    expect(texts(corpus.training)).toHaveLength(81);
    const shards = Array.from({ length: 4 }, (_, i) => texts(corpus.shard(i, 4)));
    expect(shards.flat()).toEqual(texts(corpus.training));
  });

  it('never splits a completion, and holds out the last prompt if there are few', () => {
    for (const count of [2, 5, 9, 10, 19]) {
      const lines = Array.from({ length: count }, (_, i) => JSON.stringify({ prompt: 'p', completion: `all of ${i}` }));
      file('prompts.jsonl', lines.join('\n'));
      const corpus = openCorpus(['prompts.jsonl'], folder, 0.1);
      expect(texts(corpus.validation)).toEqual([`all of ${count === 19 ? 9 : count - 1}`]);
      expect([...texts(corpus.training), ...texts(corpus.validation)].sort()).toEqual(
        lines.map((line) => (JSON.parse(line) as { completion: string }).completion).sort(),
      );
    }
  });

  it('splits a single-line text between words, and a text without spaces between characters', () => {
    for (const [content, held] of [
      ['one two three four five six seven eight nine ten', 'ten'],
      ['é'.repeat(100), 'é'.repeat(10)],
      [`${'word '.repeat(40_000)}${'é'.repeat(5_000)}`, undefined],
    ] as const) {
      file('one.txt', content);
      const corpus = openCorpus(['one.txt'], folder, 0.1);
      expect(joined(corpus.training) + joined(corpus.validation)).toBe(content);
      if (held !== undefined) expect(joined(corpus.validation)).toBe(held);
      expect(joined(corpus.validation).length).toBeGreaterThan(0);
      const shards = Array.from({ length: 4 }, (_, i) => joined(corpus.shard(i, 4)));
      expect(shards.join('')).toBe(joined(corpus.training));
      expect(shards.every((shard) => shard.length > 0)).toBe(true);
    }
  });

  it('holds out the end of each line if there are few lines', () => {
    file('few.jsonl', ['0123456789', 'abcdefghij'].map((t) => JSON.stringify({ text: t })).join('\n'));
    const corpus = openCorpus(['few.jsonl'], folder, 0.2);
    expect(texts(corpus.training)).toEqual(['01234567', 'abcdefgh']);
    expect(texts(corpus.validation)).toEqual(['89', 'ij']);
  });
});
