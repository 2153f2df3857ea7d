/** Runs the benchmark's child processes, each with one thread. */

import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { text } from 'node:stream/consumers';
import { ENTRY } from '../../src/util/cli-entry.ts';
import { type Stored, stored } from './cache.ts';

/** Prints the reason if this system cannot run the benchmark. */
export function canPinToCore(): boolean {
  if (spawnSync('taskset', ['--version']).status === 0) return true;
  console.error('This benchmark needs Linux and `taskset` (util-linux), to count CPU time on one core.');
  return false;
}

/** Runs a command as a new installation in `folder`. It sees one core, and so uses one thread by default. */
export async function heliotrope<T>(folder: string, ...args: readonly string[]): Promise<T> {
  const core = /^Cpus_allowed_list:\s*(\d+)/m.exec(readFileSync('/proc/self/status', 'utf8'))![1]!;
  const command = [process.execPath, '--disable-warning=ExperimentalWarning', ENTRY, ...args, '--json'];
  const env = { HELIOTROPE_HOME: path.join(folder, 'home'), HELIOTROPE_PYTHON: undefined };
  return JSON.parse(await run('taskset', ['--cpu-list', core, ...command], folder, env)) as T;
}

/** Runs a Python script of this folder, unless its result is cached. */
export function script<T extends object>(python: string, name: string, settings: object): Promise<Stored<T>> {
  const fileOf = (module: string): string => path.join(import.meta.dirname, `${module}.py`);
  const sources = [name, 'labels'].map((module) => readFileSync(fileOf(module), 'utf8'));
  return stored(name, [sources, settings], async (folder) => {
    const output = await run(python, [fileOf(name), JSON.stringify(settings), folder], folder, {});
    return JSON.parse(output.trimEnd().split('\n').at(-1)!) as T;
  });
}

async function run(command: string, args: readonly string[], cwd: string, more: NodeJS.ProcessEnv): Promise<string> {
  const env = { ...process.env, ...more, OMP_NUM_THREADS: '1', HF_HUB_DISABLE_PROGRESS_BARS: '1' };
  const child = spawn(command, args, { cwd, env, stdio: ['ignore', 'pipe', 'pipe'] });
  const [output, log, [status]] = await Promise.all([text(child.stdout), text(child.stderr), once(child, 'close')]);
  if (status !== 0) throw new Error(`${child.spawnargs.join(' ')} exited with ${status}:\n${log}${output}`);
  return output;
}
