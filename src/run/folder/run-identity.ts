import { randomBytes } from 'node:crypto';
import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { writeWhole } from '../../util/files.ts';
import { secretFile } from './run-secrets.ts';

/**
 * Name and a random number that tells runs of one name apart: islands keep checkpoints under it, and must not take
 * those of an earlier run for this one's.
 */
export function runIdentity(name: string, folder: string): string {
  const file = path.join(folder, 'run.id');
  if (!existsSync(file)) writeWhole(file, randomBytes(4).toString('hex'));
  return `${name}-${readFileSync(file, 'utf8').trim()}`;
}

/** What a run is called that islands know by its identity. */
export const nameIn = (identity: string): string => identity.replace(/-[0-9a-f]{8}$/, '');

/** The host's token for the run's HTTP API; created on first use, among the run's secrets. */
export function adminTokenOf(folder: string): string {
  const file = secretFile(folder, 'run.admin');
  if (!existsSync(file)) writeWhole(file, randomBytes(24).toString('base64url'), 0o600);
  return readFileSync(file, 'utf8').trim();
}
