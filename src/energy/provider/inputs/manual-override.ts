import { rmSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { makeFolder, writeFileAtomic } from '../../../util/files.ts';
import { ifDamaged, readRecord } from '../../../util/json-file.ts';
import type { Override } from '../../policy/index.ts';

/** The owner's manual override. As a file, it survives restarts and the owner's other programs can write it. */

const overrideSchema = z.strictObject({
  kind: z.enum(['pause', 'resume', 'drain']),
  untilMs: z.number().min(0).max(8.64e15).nullable(),
});

const fileIn = (folder: string): string => path.join(folder, 'control.json');

/**
 * A damaged file counts as a pause, because it may have been one.
 * @returns null if there is no override
 */
export function readOverride(folder: string, say?: (notice: string) => void): Override | null {
  return ifDamaged(
    () => readRecord(fileIn(folder), overrideSchema) ?? null,
    ({ what }): Override => {
      say?.(`${what} It may have held a pause, so training is paused until you run \`heliotrope resume\`.`);
      return { kind: 'pause', untilMs: null };
    },
  );
}

/** @param override null clears the override */
export function writeOverride(folder: string, override: Override | null): void {
  makeFolder(folder);
  if (override === null) rmSync(fileIn(folder), { force: true });
  else writeFileAtomic(fileIn(folder), `${JSON.stringify(override)}\n`);
}
