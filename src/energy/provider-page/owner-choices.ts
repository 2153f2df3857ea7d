/** What the owner chose on the page that other processes must know: access for phones, and Quit. */
import { randomUUID } from 'node:crypto';
import path from 'node:path';
import { z } from 'zod';
import { writeFileAtomic } from '../../util/files.ts';
import { readRebuildable } from '../../util/json-file.ts';

const choicesSchema = z.object({
  /** Absent until the owner has used the switch. */
  isOnNetwork: z.boolean().optional(),
  /** Changes with each Quit, so that a service that waits to take over the page exits too. */
  quitId: z.string().optional(),
});
type OwnerChoices = z.output<typeof choicesSchema>;

const fileIn = (folder: string): string => path.join(folder, 'page-choices.json');

export const readOwnerChoices = (folder: string): OwnerChoices => readRebuildable(fileIn(folder), choicesSchema) ?? {};

export function saveOwnerChoices(folder: string, change: OwnerChoices): void {
  writeFileAtomic(fileIn(folder), `${JSON.stringify({ ...readOwnerChoices(folder), ...change })}\n`);
}

export const noteQuit = (folder: string): void => saveOwnerChoices(folder, { quitId: randomUUID() });
