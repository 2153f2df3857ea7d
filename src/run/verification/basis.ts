import { createHash } from 'node:crypto';
import { statSync } from 'node:fs';
import path from 'node:path';
import { trustedFiles } from '../../island/node/data/data-files.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';

/**
 * Hashes the inputs of a recomputation: the training settings and the sizes of the data files. An island keeps the
 * inputs it got on joining, so after a change its honest work would look wrong.
 */
export function basisOf({ job, dataFolder }: Pick<PreparedRun, 'job' | 'dataFolder'>): string {
  const { model, inner, batch, context, islands, seed, stop } = job;
  const files = filesOf(job, dataFolder).map((file) => [path.basename(file), sizeOf(file)]);
  const all = [model, inner, batch, context, islands, seed, stop.steps, files];
  return createHash('sha256').update(JSON.stringify(all)).digest('hex');
}

const sizeOf = (file: string): number | null => statSync(file, { throwIfNoEntry: false })?.size ?? null;

/** Empty if the files are gone, because a resumed run may no longer need them. */
function filesOf(job: PreparedRun['job'], folder: string): readonly string[] {
  try {
    return trustedFiles(job, folder);
  } catch {
    return [];
  }
}
