import { createHash } from 'node:crypto';
import { statSync } from 'node:fs';
import path from 'node:path';
import { trustedFiles } from '../../island/node/data/data-files.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';

/**
 * Names what rounds are computed from, beside what islands say: the run file and the sizes of its data. An island keeps what it was given when it came, so that after a change
 * its honest work would look false.
 */
export function basisOf({ job, dataFolder }: Pick<PreparedRun, 'job' | 'dataFolder'>): string {
  const { model, inner, batch, context, islands, seed, stop } = job;
  const files = filesOf(job, dataFolder).map((file) => [path.basename(file), sizeOf(file)]);
  const all = [model, inner, batch, context, islands, seed, stop.steps, files];
  return createHash('sha256').update(JSON.stringify(all)).digest('hex');
}

const sizeOf = (file: string): number | null => statSync(file, { throwIfNoEntry: false })?.size ?? null;

/** None where they are gone: a run that goes on may need them no more. */
function filesOf(job: PreparedRun['job'], folder: string): readonly string[] {
  try {
    return trustedFiles(job, folder);
  } catch {
    return [];
  }
}
