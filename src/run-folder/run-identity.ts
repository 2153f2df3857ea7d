import { randomBytes } from 'node:crypto';
import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { writeFileAtomic } from '../util/files.ts';

/** The run's name plus a random suffix, so that islands never load checkpoints of an earlier run of that name. */
export function runIdentity(name: string, folder: string): string {
  const file = path.join(folder, 'run.id');
  if (!existsSync(file)) writeFileAtomic(file, randomBytes(4).toString('hex'));
  return `${name}-${readFileSync(file, 'utf8').trim()}`;
}

/** Strips the random suffix from a run identity. */
export const nameIn = (identity: string): string => identity.replace(/-[0-9a-f]{8}$/, '');
