/** Runs this folder's Python scripts, each with one thread. */

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { text } from 'node:stream/consumers';
import { type Stored, stored } from './cache.ts';

/** Runs a Python script of this folder, unless its result is cached. */
export function script<T extends object>(python: string, name: string, settings: object): Promise<Stored<T>> {
  const file = path.join(import.meta.dirname, `${name}.py`);
  return stored(name, [readFileSync(file, 'utf8'), settings], async (folder) => {
    const output = await run(python, [file, JSON.stringify(settings), folder], folder);
    return JSON.parse(output.trimEnd().split('\n').at(-1)!) as T;
  });
}

async function run(command: string, args: readonly string[], cwd: string): Promise<string> {
  const env = { ...process.env, OMP_NUM_THREADS: '1', HF_HUB_DISABLE_PROGRESS_BARS: '1' };
  const child = spawn(command, args, { cwd, env, stdio: ['ignore', 'pipe', 'pipe'] });
  const [output, log, [status]] = await Promise.all([text(child.stdout), text(child.stderr), once(child, 'close')]);
  if (status !== 0) throw new Error(`${child.spawnargs.join(' ')} exited with ${status}:\n${log}${output}`);
  return output;
}
