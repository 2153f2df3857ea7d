import { createHash } from 'node:crypto';
import { hostname } from 'node:os';

/** Identifies this machine or container. Process ids are meaningful only within it. */
export const HOST = createHash('sha256').update(hostname()).digest('hex').slice(0, 8);

export function isAlive(pid: number): boolean {
  try {
    process.kill(pid, 0);
    return true;
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'EPERM';
  }
}
