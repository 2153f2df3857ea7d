import { createHash } from 'node:crypto';
import path from 'node:path';
import { z } from 'zod';
import { syncFolder, writeFileAtomic } from '../../../util/files.ts';
import { readRecord } from '../../../util/json-file.ts';
import type { OpenedSumsStore } from '../../core/platform.ts';

const openedSchema = z.object({ rounds: z.record(z.string(), z.int().min(0)), answering: z.string().nullable() });

/** Keeps the record of the secure sums that a site helped to open beside its key, in one file per run. */
export function openedSumsIn(keyFolder: string, key: string): OpenedSumsStore {
  const folder = path.join(keyFolder, 'opened-sums');
  const fileOf = (run: string): string =>
    path.join(folder, `${createHash('sha256').update(`${run} ${key}`).digest('hex').slice(0, 32)}.json`);
  return {
    read(run) {
      return readRecord(
        fileOf(run),
        openedSchema,
        'It records the secure sums that this site helped to open. Restore it from a backup, or join as a new site, with another --name and --state.',
      );
    },
    write(run, opened) {
      writeFileAtomic(fileOf(run), `${JSON.stringify(opened)}\n`, 0o600);
      for (const changed of [folder, keyFolder]) syncFolder(changed);
    },
  };
}
