import { execFileSync } from 'node:child_process';
import { mkdtempSync, readFileSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import { findLlamaCpp } from '../../../scripts/install/llama-cpp.mjs';
import { loadTokenizer } from '../../../src/data/tokenizer.ts';
import { encodeGguf } from '../../../src/ml/gguf/gguf.ts';
import { ggufDifferences, ggufTokenizer } from '../../../src/ml/gguf/gguf-tokenizer.ts';
import type { LanguageConfig } from '../../../src/ml/models/model.ts';
import { parametersOf } from '../../../src/ml/models/model.ts';
import { type FolderTokenizer, loadFolderTokenizer } from '../../../src/ml/models/tokenizer-files.ts';
import { initializeParameters } from '../../../src/ml/tensor/parameters.ts';
import { writePiecesAtomic } from '../../../src/util/files.ts';
import { FIXTURES } from '../models/reference.ts';

const folderOf = (kind: string): FolderTokenizer => loadFolderTokenizer(`${FIXTURES}/tokenizers/${kind}`);
const entriesOf = (tokenizer: FolderTokenizer): ReadonlyMap<string, unknown> =>
  new Map(
    ggufTokenizer(tokenizer, tokenizer.tokenizer.vocabularySize).map(([key, { value }]) => [
      key.replace('tokenizer.ggml.', ''),
      value,
    ]),
  );

/** Loads a fixture tokenizer after editing its JSON. */
function changed(parts: (json: Record<string, Record<string, unknown>>) => void, kind = 'llama2'): FolderTokenizer {
  const { tokenizerJson, beside } = folderOf(kind);
  const json = JSON.parse(tokenizerJson) as Record<string, Record<string, unknown>>;
  parts(json);
  const text = JSON.stringify(json);
  return { tokenizer: loadTokenizer(text, 'test', { beside }), tokenizerJson: text, beside };
}

it('infers the model type of a tokenizer.json that omits it, as GPT-2’s does', () => {
  for (const kind of ['gpt2', 'llama2', 't5']) {
    const unnamed = changed(({ model }) => {
      delete model!.type;
    }, kind);
    expect([kind, entriesOf(unnamed)]).toEqual([kind, entriesOf(folderOf(kind))]);
  }
});

describe('a SentencePiece tokenizer in GGUF', () => {
  it('has merge scores, byte tokens and the prefix settings', () => {
    const entries = entriesOf(folderOf('llama2'));
    expect(Object.fromEntries(entries)).toMatchObject({
      model: 'llama',
      add_space_prefix: true,
      add_bos_token: true,
      add_eos_token: false,
      bos_token_id: 1,
      eos_token_id: 2,
      unknown_token_id: 0,
    });
    const tokens = entries.get('tokens') as readonly string[];
    const kinds = entries.get('token_type') as readonly number[];
    const kindOf = (token: string): number => kinds[tokens.indexOf(token)]!;
    expect([kindOf('<unk>'), kindOf('<s>'), kindOf('<0x0A>'), kindOf('▁t')]).toEqual([2, 3, 6, 1]);
    const scores = entries.get('scores') as readonly number[];
    const { merges } = (JSON.parse(folderOf('llama2').tokenizerJson) as { model: { merges: [string, string][] } })
      .model;
    // Earlier merges have higher scores.
    const scoreOf = (pair: readonly string[]): number => scores[tokens.indexOf(pair.join(''))]!;
    for (let i = 1; i < merges.length; i++) expect(scoreOf(merges[i]!)).toBeLessThanOrEqual(scoreOf(merges[i - 1]!));
    expect(entriesOf(folderOf('gemma')).get('add_space_prefix')).toBe(false);
  });

  it.each<[string, Parameters<typeof changed>[0], RegExp]>([
    [
      'a merge order that scores cannot express',
      ({ model }) => {
        // Move one of two merges that produce the same token to the end.
        const merges = model!.merges as [string, string][];
        const twice = merges.findIndex((pair, i) => pair.join('') === merges[i + 1]?.join(''));
        merges.push(...merges.splice(twice, 1));
      },
      /merge order/,
    ],
    ['a merge that is missing', ({ model }) => (model!.merges as unknown[]).splice(40, 1), /merge order/],
    [
      'no token for some byte',
      ({ model }) => {
        const vocabulary = model!.vocab as Record<string, number>;
        const id = vocabulary['<0x41>']!;
        delete vocabulary['<0x41>'];
        vocabulary['<none>'] = id;
      },
      /without a token for every byte/,
    ],
    [
      'a normalizer that llama.cpp lacks',
      (json) => {
        json.normalizer = { type: 'Sequence', normalizers: [{ type: 'NFKC' }, json.normalizer] };
      },
      /normalizer Sequence/,
    ],
  ])('is rejected with %s', (_, change, message) => {
    expect(() => entriesOf(changed(change))).toThrow(message);
  });

  it('keeps Unigram scores and the normalization table', () => {
    const entries = entriesOf(folderOf('t5'));
    expect(Object.fromEntries(entries)).toMatchObject({ model: 't5', remove_extra_whitespaces: true });
    const { model } = JSON.parse(folderOf('t5').tokenizerJson) as { model: { vocab: [string, number][] } };
    expect(entries.get('scores')).toEqual(model.vocab.map(([, score]) => score));
  });

  it('is rejected for Unigram with byte fallback', () => {
    expect(() => entriesOf(folderOf('xglm'))).toThrow(/The tokenizer is Unigram with byte fallback/);
  });
});

const library = findLlamaCpp();
const { texts, tokenizers } = JSON.parse(readFileSync(`${FIXTURES}/tokenizers/reference.json`, 'utf8')) as {
  readonly texts: readonly string[];
  readonly tokenizers: Readonly<Record<string, { readonly plain: readonly (readonly number[])[] }>>;
};

describe.skipIf(library === undefined)('llama.cpp', () => {
  it('tokenizes like Hugging Face’s tokenizers, except where the export warns', () => {
    const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-gguf-tokens-'));
    writeFileSync(path.join(folder, 'texts.json'), JSON.stringify(texts));
    const published = ['gpt2', 'llama2', 'llama3', 'mistral', 'gemma', 'qwen', 'smollm', 't5'];
    const sources = new Map(published.map((kind) => [kind, folderOf(kind)]));
    // XGLM collapses spaces in the normalizer, and T5 in the pre-tokenizer.
    sources.set(
      'xglm-without-bytes',
      changed(({ model }) => delete model!.byte_fallback, 'xglm'),
    );
    const kinds = [...sources.keys()];
    for (const [kind, tokenizer] of sources) {
      const model: LanguageConfig = {
        ...{ architecture: 'llama', vocabularySize: tokenizer.tokenizer.vocabularySize, contextLength: 16 },
        ...{ width: 32, layers: 1, heads: 2, keyValueHeads: 2, hiddenWidth: 32, tied: true },
        ...{ ropeTheta: 10_000, normEpsilon: 1e-5 },
      };
      const weights = initializeParameters(parametersOf(model), 1);
      writePiecesAtomic(path.join(folder, `${kind}.gguf`), encodeGguf(model, weights, tokenizer, kind, 'f32'));
    }
    const script = path.join(FIXTURES, 'check_gguf_tokens.mjs');
    const lines = execFileSync(process.execPath, [script, library, folder], { encoding: 'utf8' }).trim().split('\n');
    const got = new Map(
      lines.map((line) => {
        const { tokenizer, ids } = JSON.parse(line) as { tokenizer: string; ids: readonly (readonly number[])[] };
        return [tokenizer, ids] as const;
      }),
    );
    expect([...got.keys()].toSorted()).toEqual(kinds.toSorted());
    for (const [kind, source] of sources) {
      const expected = tokenizers[kind]?.plain ?? texts.map((text) => source.tokenizer.encode(text));
      const differ = texts.filter((_, i) => JSON.stringify(got.get(kind)![i]) !== JSON.stringify(expected[i]));
      const [difference] = ggufDifferences(source);
      const isSaid = (text: string): boolean =>
        difference === undefined
          ? false
          : difference.includes('U+0085')
            ? /\u0085|\p{M}/u.test(text)
            : difference.includes('NFC')
              ? text.normalize('NFC') !== text
              : /^[ ▁]|<s>|<\/s>|<unk>/.test(text);
      expect([kind, differ.filter((text) => !isSaid(text))]).toEqual([kind, []]);
      expect(differ.length === 0).toBe(difference === undefined);
    }
  });
});
