import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';

/** A record of data/wordnet: `a small songbird. Category:` and ` animal`. */
export interface Definition {
  readonly prompt: string;
  readonly completion: string;
}

/** Writes the definitions from `begin` up to `end` of data/wordnet/train.jsonl, each as the record that `toRecord` makes. */
export function writeDefinitions(
  file: string,
  [begin, end]: readonly [number, number],
  toRecord: (definition: Definition) => object = (definition) => definition,
): void {
  const lines = readFileSync(path.join(PACKAGE_FOLDER, 'data/wordnet/train.jsonl'), 'utf8').split('\n');
  const records = lines.slice(begin, end).map((line) => toRecord(JSON.parse(line) as Definition));
  writeFileSync(file, records.map((record) => `${JSON.stringify(record)}\n`).join(''));
}
