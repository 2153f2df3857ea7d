import { rmSync } from 'node:fs';
import path from 'node:path';
import { readJson, writeFileAtomic } from '../util/files.ts';

/** `comparison.json`: the sentence that compares a scheduled job's emissions with one machine's. The report opens with it. */
const fileOf = (folder: string): string => path.join(folder, 'comparison.json');

/** @param text undefined removes it */
export function writeComparison(folder: string, text: string | undefined): void {
  if (text === undefined) rmSync(fileOf(folder), { force: true });
  else writeFileAtomic(fileOf(folder), JSON.stringify({ text }));
}

export function readComparison(folder: string): string | undefined {
  const text = readJson<{ readonly text?: unknown }>(fileOf(folder))?.text;
  return typeof text === 'string' ? text : undefined;
}
