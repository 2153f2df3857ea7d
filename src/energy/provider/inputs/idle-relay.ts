/**
 * Carries the desktop's idle time to an island that started at boot on Windows. That island runs in session 0, which
 * sees no input. It leaves a request in the site folder, and the supervisor in the user's session answers it.
 */
import { existsSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { writeFileAtomic } from '../../../util/files.ts';
import { readRebuildable } from '../../../util/json-file.ts';

const requestIn = (folder: string): string => path.join(folder, 'idle.request');
const answerIn = (folder: string): string => path.join(folder, 'idle.json');
const answerSchema = z.object({ atMs: z.number(), idleMs: z.number().min(0) });

/** Two queries of up to 20 s each lie between a request and the reading of its answer. */
const MAX_ANSWER_AGE_MS = 45_000;

/** Requests a new measurement. @returns the idle time at the last one; undefined if there is no recent one */
export function relayedIdleMs(folder: string, nowMs: number): number | undefined {
  writeFileSync(requestIn(folder), '');
  const answer = readRebuildable(answerIn(folder), answerSchema);
  return answer !== undefined && Math.abs(nowMs - answer.atMs) < MAX_ANSWER_AGE_MS ? answer.idleMs : undefined;
}

/** Measures the idle time if an island has asked for it. After a failure there is no answer. */
export async function answerIdleRequest(folder: string, measureMs: () => Promise<number>): Promise<void> {
  if (!existsSync(requestIn(folder))) return;
  try {
    rmSync(requestIn(folder), { force: true });
    const idleMs = Math.min(await measureMs(), Number.MAX_SAFE_INTEGER);
    writeFileAtomic(answerIn(folder), JSON.stringify({ atMs: Date.now(), idleMs }));
  } catch {
    // The island reports that the idle time is unknown, and counts the machine as in use.
  }
}
