/** Finds the usable files among many images, without keeping their pixels. */
import { createHash, hash } from 'node:crypto';
import { readFileSync, statSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { orUndefined } from '../../util/attempt.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { readRebuildable } from '../../util/json-file.ts';
import { decodePlanes, SKIPPED } from './load.ts';
import { Tally } from './tally.ts';

const usableSchema = z.object({
  /** For each file, a hash of its content; null if it cannot be used. */
  hashes: z.array(z.string().nullable()),
  /** About the files that were skipped or converted. */
  notices: z.array(z.string()),
});
export type UsableImages = z.output<typeof usableSchema>;

/**
 * Decodes each image once, so that a damaged one is skipped now and does not stop the run later. The run's other
 * processes read the result from `cacheFolder`, until a file changes.
 */
export async function findUsableImages(files: readonly string[], cacheFolder: string): Promise<UsableImages> {
  const key = createHash('sha256');
  for (const file of files) {
    const stats = orUndefined(() => statSync(file));
    key.update(JSON.stringify([file, stats?.size, stats?.ctimeMs]));
  }
  const cache = path.join(cacheFolder, `${key.digest('hex')}.json`);
  const known = readRebuildable(cache, usableSchema);
  if (known?.hashes.length === files.length) return known;
  const tally = new Tally();
  const hashes: (string | null)[] = [];
  for (const file of files) {
    const planes = await decodePlanes(file, tally, true);
    if (typeof planes === 'string') tally.add(SKIPPED[planes], file);
    hashes.push(typeof planes === 'string' ? null : hash('sha256', readFileSync(file), 'base64').slice(0, 16));
  }
  const found = { hashes, notices: tally.notices() };
  // A read-only state folder only costs time.
  orUndefined(() => writeFileAtomic(cache, JSON.stringify(found)));
  return found;
}
