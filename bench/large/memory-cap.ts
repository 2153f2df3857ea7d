import { spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { orUndefined } from '../../src/util/attempt.ts';

/** A Linux cgroup that limits the memory of a command and its children, including their file cache. */
export interface MemoryCap {
  /** Runs the command that follows it inside the cgroup, under the same process id. */
  readonly prefix: readonly string[];
  /** Call once the command has ended. */
  remove(): Promise<void>;
}

const REMOVE_ATTEMPTS = 100;

/** @throws Error if this user cannot create one */
export function memoryCap(bytes: number): MemoryCap {
  const groups = orUndefined(() => readFileSync('/proc/self/cgroup', 'utf8')) ?? '';
  const own = /^\d+:(?:[^:]*,)?memory(?:,[^:]*)?:(\/.*)$/m.exec(groups)?.[1];
  const cap = own === undefined ? systemdScope(bytes) : orUndefined(() => childGroup(own, bytes));
  if (cap !== undefined) return cap;
  throw new Error('This benchmark needs a memory cgroup: Linux with systemd and cgroup v2, or root with cgroup v1.');
}

/** With cgroup v2, systemd owns the hierarchy. */
function systemdScope(bytes: number): MemoryCap | undefined {
  const manager = process.getuid?.() === 0 ? [] : ['--user'];
  const options = [...manager, '--scope', '--quiet', '-p', `MemoryMax=${bytes}`, '-p', 'MemorySwapMax=0'];
  // systemd ignores the limit if it has no memory controller.
  const readLimit = 'cat "/sys/fs/cgroup$(sed -n s/^0:://p /proc/self/cgroup)/memory.max"';
  const { stdout } = spawnSync('systemd-run', [...options, 'sh', '-c', readLimit], { encoding: 'utf8' });
  return Number.parseInt(stdout, 10) <= bytes ? { prefix: ['systemd-run', ...options], async remove() {} } : undefined;
}

/** With cgroup v1. The group is inside this process's own, whose limits continue to apply. */
function childGroup(own: string, bytes: number): MemoryCap {
  const folder = path.join('/sys/fs/cgroup/memory', own, `heliotrope-bench-${process.pid}`);
  mkdirSync(folder, { recursive: true });
  writeFileSync(path.join(folder, 'memory.limit_in_bytes'), String(bytes));
  const withSwap = path.join(folder, 'memory.memsw.limit_in_bytes');
  if (existsSync(withSwap)) writeFileSync(withSwap, String(bytes));
  return {
    prefix: ['sh', '-c', 'echo $$ > "$0" && exec "$@"', path.join(folder, 'cgroup.procs')],
    async remove() {
      // Python exits shortly after a killed Node process.
      for (let attempt = 0; attempt < REMOVE_ATTEMPTS && existsSync(folder); attempt++) {
        orUndefined(() => rmdirSync(folder));
        await sleep(200);
      }
    },
  };
}
