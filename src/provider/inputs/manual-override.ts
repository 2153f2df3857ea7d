import { rmSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import type { Override } from '../../energy/policy/index.ts';
import { makeFolder, writeFileAtomic } from '../../util/files.ts';
import { readRebuildable } from '../../util/json-file.ts';

/** The owner's manual override. As a file, it survives restarts and the owner's other programs can write it. */

const overrideSchema = z.strictObject({
  kind: z.enum(['pause', 'resume', 'drain']),
  untilMs: z.number().min(0).max(8.64e15).nullable(),
});

const fileIn = (folder: string): string => path.join(folder, 'control.json');

/** @returns null if there is no valid override */
export function readOverride(folder: string, say?: (notice: string) => void): Override | null {
  return readRebuildable(fileIn(folder), overrideSchema, say) ?? null;
}

/** @param override null clears the override */
export function writeOverride(folder: string, override: Override | null): void {
  makeFolder(folder);
  if (override === null) rmSync(fileIn(folder), { force: true });
  else writeFileAtomic(fileIn(folder), `${JSON.stringify(override)}\n`);
}
