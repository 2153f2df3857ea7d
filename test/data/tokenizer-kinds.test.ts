import { readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import { loadTokenizer } from '../../src/data/tokenizer.ts';

/**
 * One tokenizer of each kind that base models use, with reference output from Hugging Face's `tokenizers` (Rust). See
 * make_tokenizer_reference.py.
 */
const folder = path.resolve(import.meta.dirname, '../fixtures/tokenizers');

interface Reference {
  readonly texts: readonly string[];
  readonly tokenizers: Readonly<
    Record<
      string,
      {
        readonly plain: readonly (readonly number[])[];
        readonly special: readonly (readonly [empty: readonly number[], a: readonly number[]])[];
        readonly decoded: readonly { readonly ids: readonly number[]; readonly text: string }[];
      }
    >
  >;
}

const reference = JSON.parse(readFileSync(path.join(folder, 'reference.json'), 'utf8')) as Reference;

const load = (name: string) => {
  const names = readdirSync(path.join(folder, name)).filter((file) => file !== 'tokenizer.json');
  const read = (file: string): string => readFileSync(path.join(folder, name, file), 'utf8');
  return loadTokenizer(read('tokenizer.json'), name, { beside: Object.fromEntries(names.map((f) => [f, read(f)])) });
};

describe.each(Object.entries(reference.tokenizers))('a tokenizer in the style of %s', (name, expected) => {
  const tokenizer = load(name);

  it('encodes to the reference ids', () => {
    const ours = reference.texts.map((text) => ({ text, ids: tokenizer.encode(text) }));
    expect(ours).toEqual(reference.texts.map((text, i) => ({ text, ids: expected.plain[i] })));
  });

  it('adds the special tokens of its template', () => {
    const [[, whole]] = expected.special as readonly [readonly [readonly number[], readonly number[]]];
    const { before, after, endOfTextId } = tokenizer;
    const ends = whole!.at(-1) === endOfTextId;
    expect([...before, ...tokenizer.encode('a'), ...after]).toEqual(ends ? whole : [...whole!, endOfTextId]);
  });

  it('decodes to the reference text', () => {
    const ours = expected.decoded.map(({ ids }) => ({ ids, text: tokenizer.decode(ids) }));
    expect(ours).toEqual(expected.decoded);
  });
});
