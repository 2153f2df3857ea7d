import { rmSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { writeFileAtomic } from '../../util/files.ts';
import { readRebuildable } from '../../util/json-file.ts';

/** `comparison.json`: the sentence that compares a scheduled job's emissions with one machine's. The report opens with it. */
const fileOf = (folder: string): string => path.join(folder, 'comparison.json');

/** @param text undefined removes it */
export function writeComparison(folder: string, text: string | undefined): void {
  if (text === undefined) rmSync(fileOf(folder), { force: true });
  else writeFileAtomic(fileOf(folder), JSON.stringify({ text }));
}

export function readComparison(folder: string): string | undefined {
  return readRebuildable(fileOf(folder), z.object({ text: z.string() }))?.text;
}
