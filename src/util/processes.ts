import { createHash } from 'node:crypto';
import { readlinkSync } from 'node:fs';
import { hostname } from 'node:os';
import { orUndefined } from './attempt.ts';

/** Containers may share a host name and a folder, but not their processes. */
const PID_NAMESPACE = orUndefined(() => readlinkSync('/proc/self/ns/pid')) ?? '';

/** Identifies this machine or container. Process ids are meaningful only within it. */
export const HOST = createHash('sha256')
  .update(hostname() + PID_NAMESPACE)
  .digest('hex')
  .slice(0, 8);

export function isAlive(pid: number): boolean {
  try {
    process.kill(pid, 0);
    return true;
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'EPERM';
  }
}
