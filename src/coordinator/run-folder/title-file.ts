import path from 'node:path';
import { z } from 'zod';
import { writeFileAtomic } from '../../util/files.ts';
import { readRebuildable } from '../../util/json-file.ts';

/** `title.json`: the name of the job that a run trains. It is not in the run file, which every island receives. */
const fileOf = (folder: string): string => path.join(folder, 'title.json');

export const writeTitle = (folder: string, title: string): void =>
  writeFileAtomic(fileOf(folder), JSON.stringify({ title }));

export function readTitle(folder: string): string | undefined {
  return readRebuildable(fileOf(folder), z.object({ title: z.string() }))?.title;
}
