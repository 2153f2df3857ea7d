/** Passes the speed that a job's deadline needs from the provider's process to its leased island, through a file. */
import path from 'node:path';
import { z } from 'zod';
import { orUndefined } from '../../../util/attempt.ts';
import { writeFileAtomic } from '../../../util/files.ts';
import { readRebuildable } from '../../../util/json-file.ts';

/** Without a deadline, a power limit may cost a tenth of the speed. */
const DEFAULT_SHARE = 0.9;
/** The file outlasts a provider that was killed. */
const [RENEW_MS, VALID_MS] = [300_000, 3_600_000];

const fileSchema = z.object({ share: z.number().min(0).max(1).optional(), atMs: z.number() });
const fileOf = (siteFolder: string): string => path.join(siteFolder, 'needed-speed.json');
const read = (siteFolder: string) => readRebuildable(fileOf(siteFolder), fileSchema);

/** @param share of the machine's full speed; undefined if it has no job with a deadline */
export function noteNeededSpeed(siteFolder: string, share: number | undefined, nowMs: number): void {
  const known = read(siteFolder);
  if (known?.share === share && (share === undefined || Math.abs(nowMs - known!.atMs) < RENEW_MS)) return;
  orUndefined(() => writeFileAtomic(fileOf(siteFolder), JSON.stringify({ share, atMs: nowMs })));
}

export function readNeededSpeed(siteFolder: string, nowMs: number): number {
  const { share = DEFAULT_SHARE, atMs = 0 } = read(siteFolder) ?? {};
  return Math.abs(nowMs - atMs) < VALID_MS ? share : DEFAULT_SHARE;
}
