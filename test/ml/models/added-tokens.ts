import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { trainBpe } from '../../../src/data/bpe-training.ts';

/** Writes a byte-level tokenizer of `size` tokens. Those from id 257 on are special, and spelled `<|ID|>`. */
export function writeTokenizer(folder: string, size: number): void {
  const json = JSON.parse(JSON.stringify(trainBpe(['to be'], 257)));
  for (let id = 257; id < size; id++) json.added_tokens.push({ ...json.added_tokens[0], id, content: `<|${id}|>` });
  writeFileSync(path.join(folder, 'tokenizer.json'), JSON.stringify(json));
}
