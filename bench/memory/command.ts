import { type ChildProcess, spawn } from 'node:child_process';
import path from 'node:path';
import { ENTRY } from '../../src/util/cli-entry.ts';
import { type Peaks, watchPeaks } from './process-peaks.ts';

/** Runs the CLI in child processes. */

export interface Ended {
  readonly status: number | null;
  readonly stdout: string;
  readonly stderr: string;
  readonly peaks: Peaks;
}

/** @param prefix a program and its arguments, which replaces itself by the command */
export function begin(
  args: readonly string[],
  folder: string,
  variables: NodeJS.ProcessEnv = {},
  prefix: readonly string[] = [],
): { readonly child: ChildProcess; readonly done: Promise<Ended> } {
  const environment = { ...process.env, ...variables, HELIOTROPE_HOME: path.join(folder, 'home') };
  const [program, ...rest] = [...prefix, process.execPath, '--disable-warning=ExperimentalWarning', ENTRY, ...args];
  const child = spawn(program!, rest, {
    cwd: folder,
    env: environment,
    stdio: ['ignore', 'pipe', 'pipe'],
  });
  let [stdout, stderr] = ['', ''];
  child.stdout.on('data', (data) => {
    stdout += data;
  });
  child.stderr.on('data', (data) => {
    stderr += data;
  });
  const stopWatching = watchPeaks(child.pid!);
  const done = new Promise<Ended>((resolve) =>
    child.once('close', (status) => resolve({ status, stdout, stderr, peaks: stopWatching() })),
  );
  return { child, done };
}

/** Runs a command with `--json` and returns its output, time and memory. @throws Error if it fails */
export async function ask<T>(
  args: readonly string[],
  folder: string,
  variables: NodeJS.ProcessEnv = {},
): Promise<{ readonly result: T; readonly wallS: number; readonly peaks: Peaks }> {
  const startMs = performance.now();
  const { status, stdout, stderr, peaks } = await begin([...args, '--json'], folder, variables).done;
  if (status !== 0) throw new Error(`${args.join(' ')} exited with ${status}:\n${stdout}${stderr}`);
  return { result: JSON.parse(stdout) as T, wallS: (performance.now() - startMs) / 1000, peaks };
}
