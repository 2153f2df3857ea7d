import { mkdtempSync, readdirSync, rmSync } from 'node:fs';
import path from 'node:path';
import { makeFolder } from './files.ts';
import { HOST, isAlive } from './processes.ts';

/**
 * Creates a temporary folder that is deleted when the process exits. If the process is killed, the next call with the
 * same purpose deletes it.
 *
 * @param purpose a name prefix of letters and hyphens
 */
export function scratchFolder(parent: string, purpose: string): string {
  makeFolder(parent);
  const owner = new RegExp(`^${purpose}-${HOST}-(\\d+)-`);
  for (const name of readdirSync(parent)) {
    const pid = owner.exec(name)?.[1];
    if (pid !== undefined && !isAlive(Number(pid))) rmSync(path.join(parent, name), { recursive: true, force: true });
  }
  const folder = mkdtempSync(path.join(parent, `${purpose}-${HOST}-${process.pid}-`));
  process.once('exit', () => rmSync(folder, { recursive: true, force: true }));
  return folder;
}
