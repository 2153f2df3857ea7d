import { readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { textStream } from '../../src/data/text/text-stream.ts';
import { cutText, tokenize } from '../../src/data/text/tokenized-text.ts';
import { isMasked } from '../../src/data/token-stream.ts';
import { loadFolderTokenizer } from '../../src/ml/models/tokenizer-files.ts';
import { FIXTURES } from '../ml/models/reference.ts';

const kinds = readdirSync(`${FIXTURES}/tokenizers`).filter((name) => !name.endsWith('.json'));
const novel = readFileSync(path.resolve(import.meta.dirname, '../../data/austen/persuasion.txt'), 'utf8');

describe.each(kinds)('incremental coding with a tokenizer like that of %s', (kind) => {
  const { tokenizer } = loadFolderTokenizer(`${FIXTURES}/tokenizers/${kind}`);

  it('decodes any tokens to the same text as decoding at once', async () => {
    const ids = fc.array(fc.nat(tokenizer.vocabularySize - 1), { maxLength: 40 });
    await fc.assert(
      fc.property(ids, (list) => {
        const stream = textStream(tokenizer, []);
        const pieces = list.map((id) => stream.push(id));
        expect(pieces.join('') + stream.end()).toBe(tokenizer.decode(list));
      }),
    );
  });

  it('decodes only the text after a prompt', async () => {
    const prompts = fc.constantFrom('It is', ' a = [ 1', 'x ', '😀 é', '\n\n');
    const ids = fc.array(fc.nat(tokenizer.vocabularySize - 1), { maxLength: 20 });
    await fc.assert(
      fc.property(prompts, ids, (prompt, list) => {
        // A run of byte tokens that continues after the prompt may become invalid, which changes the prompt's text.
        const before = tokenizer.encode(prompt);
        fc.pre(!tokenizer.isByte(before.at(-1) ?? 0) || !tokenizer.isByte(list[0] ?? 0));
        const stream = textStream(tokenizer, before);
        const pieces = list.map((id) => stream.push(id));
        expect(tokenizer.decode(before) + pieces.join('') + stream.end()).toBe(tokenizer.decode([...before, ...list]));
      }),
    );
  });

  it.each([
    ['a novel', novel.slice(0, 60_000)],
    ['one line', novel.slice(0, 60_000).replaceAll(/\s+/g, ' ')],
    ['blank lines', novel.slice(0, 30_000).replaceAll('\n', '\n\n\n  ')],
  ])('encodes pieces to the same ids as the whole text: %s', (_, text) => {
    const { whole, rest } = cutText(tokenizer, text, true);
    expect(rest).toBe('');
    expect(whole.join('')).toBe(text);
    const apart = whole.flatMap((piece, i) => tokenizer.encode(piece, i === 0 ? 'begins' : 'goes on'));
    expect(apart).toEqual(tokenizer.encode(text));
  });

  it('tokenizes a document in passages like the whole one, with the template tokens around it', () => {
    const text = novel.slice(0, 90_000);
    const passages = [0, 30_000, 30_001, 70_000].map((from, i, all) => ({
      source: 'a',
      text: text.slice(from, all[i + 1] ?? text.length),
      ...(i + 1 < all.length ? { continues: true } : {}),
    }));
    const { tokens } = tokenize(tokenizer, passages);
    const { before, after } = tokenizer;
    const stream = [...tokens.read(0, tokens.length)];
    expect(stream.slice(before.length)).toEqual([...tokenizer.encode(text), ...after]);
    // The begin-of-text token is masked in the loss.
    expect(stream.slice(0, before.length).every(isMasked)).toBe(true);
  });
});

it('streams a list with its spaces and commas', () => {
  const { tokenizer } = loadFolderTokenizer(`${FIXTURES}/tokenizers/gpt2`);
  const text = " a = [ 1 , 2 ] . What ? don 't ! he 's";
  const stream = textStream(tokenizer, []);
  expect(
    tokenizer
      .encode(text)
      .map((id) => stream.push(id))
      .join('') + stream.end(),
  ).toBe(text);
});
