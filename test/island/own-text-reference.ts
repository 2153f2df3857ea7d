import { createHash } from 'node:crypto';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { openWhole } from '../../src/data/text/corpus.ts';
import { filesOf } from '../../src/data/text/corpus-files.ts';
import { tokenize } from '../../src/data/text/tokenized-text.ts';
import { loadTokenizer } from '../../src/data/tokenizer.ts';
import { filesBeside } from '../../src/ml/models/tokenizer-files.ts';

/** Reference token ids for an owner's text (text reader version 1), which islands in other languages must reproduce. */

const TOKENIZERS = path.resolve(import.meta.dirname, '../fixtures/tokenizers');
const NAMES = ['bert', 'gpt2', 'llama2', 'llama3', 't5'];

/** Each file is a text and its repeat count. */
const FILES: Readonly<Record<string, readonly [text: string, times: number]>> = {
  'b/long.txt': ['It was the best of times, it was the worst of times:\n  naïve cafés,\tand 1,859 pages. 你好\n', 700],
  'a.txt': ['\ufeffOne line.\r\nAnother one.', 1],
  'c.jsonl': ['{"text": " a line "}\n\n{"prompt": "Who?", "completion": "Nobody. "}\n{"text": null}\n', 2],
  '.hidden.txt': ['not this', 1],
};

export function ownTextReference() {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-own-text-'));
  for (const [name, [text, times]] of Object.entries(FILES)) {
    mkdirSync(path.dirname(path.join(folder, name)), { recursive: true });
    writeFileSync(path.join(folder, name), text.repeat(times));
  }
  const tokenizers = NAMES.map((name) => {
    const file = path.join(TOKENIZERS, name, 'tokenizer.json');
    const tokenizer = loadTokenizer(readFileSync(file, 'utf8'), name, { beside: filesBeside(file) });
    const text = openWhole(filesOf(folder, folder), undefined, { version: 1 });
    const { tokens, documents } = tokenize(tokenizer, text.documents());
    const all = tokens.read(0, tokens.length);
    return {
      name,
      endOfText: tokenizer.endOfText,
      vocabularySize: tokenizer.vocabularySize,
      documents: [...documents],
      length: all.length,
      first: [...all.subarray(0, 24)],
      // Hash of all ids as little-endian uint32.
      sha256: createHash('sha256').update(all).digest('hex'),
    };
  });
  rmSync(folder, { recursive: true });
  return { files: FILES, tokenizers };
}
