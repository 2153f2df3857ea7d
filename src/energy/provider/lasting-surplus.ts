/** Passes the start of a solar surplus from the provider's page, which watches between jobs, to the next island. */
import { rmSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { orUndefined } from '../../util/attempt.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { readRebuildable } from '../../util/json-file.ts';
import { newMemory, type PolicyMemory } from '../policy/index.ts';

const surplusSchema = z.object({ sinceMs: z.number().min(0), atMs: z.number() });
type Surplus = z.output<typeof surplusSchema>;

const WRITE_MS = 30_000;
/** After a longer gap, as in standby, the surplus may have ended unseen. */
const MAX_GAP_MS = 2 * WRITE_MS;

const fileIn = (folder: string): string => path.join(folder, 'surplus.json');
const isCurrent = ({ atMs }: Surplus, nowMs: number): boolean => atMs <= nowMs && nowMs - atMs <= MAX_GAP_MS;

/** @returns a function to call every few seconds. A failed write only costs the next job its start delay. */
export function surplusRecorder(folder: string): (isEnough: boolean, nowMs: number) => void {
  let saved = readRebuildable(fileIn(folder), surplusSchema);
  return (isEnough, nowMs) => {
    const current = saved !== undefined && isCurrent(saved, nowMs) ? saved : undefined;
    if (!isEnough) {
      if (saved !== undefined) orUndefined(() => rmSync(fileIn(folder), { force: true }));
      saved = undefined;
    } else if (current === undefined || nowMs - current.atMs >= WRITE_MS) {
      saved = { sinceMs: current?.sinceMs ?? nowMs, atMs: nowMs };
      orUndefined(() => writeFileAtomic(fileIn(folder), `${JSON.stringify(saved)}\n`));
    }
  };
}

/** Counts the recorded surplus toward the start delay. The minimum off time and the limit on starts still apply. */
export function withLastingSurplus(memory: PolicyMemory | undefined, folder: string, nowMs: number): PolicyMemory {
  const before = memory ?? newMemory(nowMs);
  const surplus = readRebuildable(fileIn(folder), surplusSchema);
  return before.isOn || surplus === undefined || !isCurrent(surplus, nowMs)
    ? before
    : { ...before, timerSinceMs: surplus.sinceMs };
}
