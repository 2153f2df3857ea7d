import { readFileSync } from 'node:fs';
import path from 'node:path';
import { Tokenizer as HuggingFaceTokenizer } from '@huggingface/tokenizers';
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { trainBpe } from '../../src/data/bpe-training.ts';
import { tokenize } from '../../src/data/text/tokenized-text.ts';
import { WORDS } from '../../src/data/tokenizer/unicode.ts';
import { loadTokenizer } from '../../src/data/tokenizer.ts';

const novel = path.resolve(import.meta.dirname, '../../data/austen/persuasion.txt');
const corpus = readFileSync(novel, 'utf8').slice(0, 20_000);
const json = JSON.stringify(trainBpe([corpus], 280));

it('loads the same files once, and never takes other files or settings for them', () => {
  const first = loadTokenizer(json, 'test');
  expect(loadTokenizer(json, 'test', { endOfText: first.endOfText })).toBe(first);
  expect(loadTokenizer(json, 'test', { endOfText: 'a' }).endOfText).toBe('a');
  expect(loadTokenizer(json, 'test').endOfText).toBe(first.endOfText);
  const beside = { 'tokenizer_config.json': '{ "eos_token": "b" }' };
  expect(loadTokenizer(json, 'test', { beside }).endOfText).toBe('b');
  expect(loadTokenizer(JSON.stringify(trainBpe([corpus], 260)), 'test', { beside }).vocabularySize).toBe(260);
});

describe('byte-pair encoding', () => {
  it('merges the most frequent pair first', () => {
    // Gage's example (1994), three times. "aa" is the most frequent pair, with 4 per word.
    const { merges } = trainBpe(['aaabdaaabac '.repeat(3)], 260).model;
    expect(merges[0]).toBe('a a');
    expect(merges).toHaveLength(3);
  });

  it('has the requested vocabulary size, with the end-of-text token last', () => {
    const tokenizer = loadTokenizer(json, 'test');
    expect(tokenizer.vocabularySize).toBe(280);
    expect(tokenizer.endOfTextId).toBe(279);
  });

  it('round-trips any text', async () => {
    const tokenizer = loadTokenizer(json, 'test');
    await fc.assert(
      fc.property(fc.string({ unit: 'binary', maxLength: 60 }), (text) => {
        expect(tokenizer.decode(tokenizer.encode(text))).toBe(text);
      }),
    );
  });

  it('produces fewer tokens than bytes', () => {
    expect(loadTokenizer(json, 'test').encode(corpus).length).toBeLessThan(0.8 * corpus.length);
  });

  it('says how many tokens a corpus supports when asked for more', () => {
    expect(() => trainBpe(['ab ab ab'], 1000)).toThrow(
      /vocabularySize 1000 is more than the corpus supports: .* for (\d+) tokens.*at most \1,/s,
    );
  });

  it('rejects an invalid tokenizer.json', () => {
    expect(() => loadTokenizer('{"a": 1}', 'x.json')).toThrow(/x\.json is not a tokenizer that can be used/);
    expect(() => loadTokenizer('not json', 'x.json')).toThrow(/x\.json is not a tokenizer that can be used/);
  });

  it.each([
    ['tokenizer_config.json', '{"eos_token": "', 'is not JSON'],
    [
      'tokenizer_config.json',
      '{"added_tokens_decoder": {"x": {}}}',
      'has the invalid entry "x" in added_tokens_decoder',
    ],
    ['special_tokens_map.json', '[]', 'is not a JSON object'],
    ['generation_config.json', '', 'is not JSON'],
  ])('blames a damaged %s, not the intact tokenizer.json', (name, content, problem) => {
    const intact = JSON.stringify({ model: { type: 'BPE', vocab: { '<|endoftext|>': 0 }, merges: [] } });
    expect(() => loadTokenizer(intact, 'base/tokenizer.json', { beside: { [name]: content } })).toThrow(
      expect.objectContaining({ what: `${name} ${problem}. It is in the folder of base/tokenizer.json.` }),
    );
  });

  it('concatenates documents with an end-of-text token after each', () => {
    const tokenizer = loadTokenizer(json, 'test');
    const { tokens, documents } = tokenize(tokenizer, [
      { source: 'a', text: 'the cat' },
      { source: 'b', text: 'sat', continues: true },
      { source: 'b', text: ' down' },
    ]);
    const stream = [...tokens.read(0, tokens.length)];
    expect(stream.filter((id) => id === tokenizer.endOfTextId)).toHaveLength(2);
    expect(stream.at(-1)).toBe(tokenizer.endOfTextId);
    expect([...documents]).toEqual([0, stream.indexOf(tokenizer.endOfTextId) + 1]);
  });

  it('gives the same ids as @huggingface/tokenizers for any text', async () => {
    const ours = loadTokenizer(json, 'test');
    const theirs = new HuggingFaceTokenizer(JSON.parse(json), { eos_token: '<|endoftext|>' });
    const same = (text: string): void => {
      expect(ours.encode(text)).toEqual(theirs.encode(text, { add_special_tokens: false }).ids);
    };
    same(corpus);
    same('one<|endoftext|>two');
    await fc.assert(fc.property(fc.string({ unit: 'binary', maxLength: 80 }), same));
    const words = fc.constantFrom(' ', '  ', '\n', "'s", 'the', ' the', '12', '!?', '\t', 'naïve');
    await fc.assert(
      fc.property(
        fc.array(words, { maxLength: 30 }).map((list) => list.join('')),
        same,
      ),
    );
  });

  it('learns the same merges as the naive algorithm', () => {
    // Sennrich et al.'s algorithm: recount all pairs before every merge.
    const words = new Map<string, number>();
    for (const [word] of corpus.slice(0, 4000).matchAll(WORDS)) words.set(word, (words.get(word) ?? 0) + 1);
    const learned = trainBpe([corpus.slice(0, 4000)], 290).model;
    const symbols = Object.entries(learned.vocab).filter(([, id]) => id < 256);
    const idOf = new Map(symbols);
    let parts = [...words].map(([word, count]) => ({
      count,
      ids: [...new TextEncoder().encode(word)].map(
        (b) => idOf.get(b === 32 ? 'Ġ' : b === 10 ? 'Ċ' : String.fromCharCode(b))!,
      ),
    }));
    const names = symbols.toSorted((a, b) => a[1] - b[1]).map(([symbol]) => symbol);
    for (const merge of learned.merges) {
      const counts = new Map<string, number>();
      for (const { ids, count } of parts)
        ids.slice(1).forEach((right, i) => {
          counts.set(`${ids[i]},${right}`, (counts.get(`${ids[i]},${right}`) ?? 0) + count);
        });
      const [best] = [...counts].toSorted(
        ([a, x], [b, y]) =>
          y - x ||
          a.split(',').map(Number)[0]! - b.split(',').map(Number)[0]! ||
          Number(a.split(',')[1]) - Number(b.split(',')[1]),
      );
      const [left, right] = best![0].split(',').map(Number) as [number, number];
      expect(merge).toBe(`${names[left]} ${names[right]}`);
      const id = names.push(names[left]! + names[right]!) - 1;
      parts = parts.map(({ count, ids }) => {
        const next: number[] = [];
        for (let i = 0; i < ids.length; i++) {
          const here = ids[i] === left && ids[i + 1] === right;
          next.push(here ? id : ids[i]!);
          if (here) i++;
        }
        return { count, ids: next };
      });
    }
  });
});

describe('third-party tokenizers', () => {
  const foreign = (model: object, more: object = {}): string => JSON.stringify({ ...JSON.parse(json), model, ...more });

  it.each([
    [
      'with an unknown model type',
      foreign({ type: 'Telepathy', vocab: { a: 0 } }),
      /x\.json is not a tokenizer that can be used: .*Telepathy/i,
    ],
    ['without a vocabulary', foreign({ type: 'BPE' }), /x\.json is not a tokenizer that can be used/],
    [
      'without an end-of-text token',
      foreign({ type: 'BPE', vocab: { a: 0 }, merges: [] }, { added_tokens: [] }),
      /nothing says which token ends a text: name it as eos_token/,
    ],
  ])('are rejected: %s', (_, text, message) => {
    expect(() => loadTokenizer(text, 'x.json')).toThrow(message);
  });

  it('may use another end-of-text token', () => {
    const renamed = json.replaceAll('<|endoftext|>', '</s>');
    expect(() => loadTokenizer(renamed, 'x.json', { endOfText: '<|endoftext|>' })).toThrow(/no <\|endoftext\|> token/);
    expect(loadTokenizer(renamed, 'x.json', { endOfText: '</s>' })).toMatchObject({
      endOfTextId: 279,
      endOfText: '</s>',
    });
  });
});
