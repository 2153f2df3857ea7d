import { type ChildProcess, spawn } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';
import type { ServeLine } from '../../src/coordinator/report/records.ts';
import type { Summary } from '../../src/coordinator/report/summary.ts';

/** Runs CLI commands as local child processes. */

const MAIN = path.resolve(import.meta.dirname, '../../src/cli/main.ts');

/** A shared compile cache speeds up the dozens of process starts. */
const NODE_COMPILE_CACHE = path.join(tmpdir(), 'heliotrope-compiled');

/** A federation site and its private data files. */
export interface Site {
  readonly name: string;
  readonly data: readonly string[];
}

/**
 * Runs `heliotrope … --json` to completion.
 * @throws Error with its stderr if it fails
 */
export async function heliotrope<T>(args: readonly string[], folder: string): Promise<T> {
  const child = start([...args, '--json'], folder);
  const [output, errors, code] = await Promise.all([text(child.stdout!), text(child.stderr!), closed(child)]);
  if (code !== 0) throw new Error(`heliotrope ${args.join(' ')} exited with ${code}: ${errors.trim().slice(-2_000)}`);
  return JSON.parse(output) as T;
}

/**
 * Runs `heliotrope serve`, and `heliotrope join --data` for each site. Leaves no process running.
 * @param options additional flags for each site
 * @throws Error if any process fails
 */
export async function federate(
  file: string,
  sites: readonly Site[],
  folder: string,
  options: readonly string[] = [],
): Promise<Summary> {
  const serve = start(['serve', file, '--port', '0', '--no-lan', '--jsonl'], folder, 'ignore');
  const joined: ChildProcess[] = [];
  const failed = Promise.withResolvers<never>();
  const join = (invitation: string, { name, data }: Site): void => {
    const state = path.join(folder, 'state', path.parse(file).name, name);
    mkdirSync(state, { recursive: true });
    const files = data.flatMap((each) => ['--data', each]);
    const site = start(
      ['join', invitation, '--name', name, '--threads', '1', '--state', state, ...files, ...options],
      folder,
    );
    joined.push(site);
    void Promise.all([text(site.stderr!), closed(site)]).then(([output, code]) => {
      if (code !== 0) failed.reject(new Error(`${name} exited with ${code}: ${output.trim().slice(-2_000)}`));
    });
  };
  const served = async (): Promise<Summary> => {
    for await (const line of createInterface({ input: serve.stdout! })) {
      const message = JSON.parse(line) as ServeLine;
      if (message.kind === 'serving') for (const site of sites) join(message.invitation, site);
      if (message.kind === 'error') throw new Error(`${message.code}: ${message.what}`);
      if (message.kind === 'result') return message.summary;
    }
    throw new Error('the host exited without a result');
  };
  try {
    const summary = await Promise.race([served(), failed.promise]);
    await Promise.all([serve, ...joined].map(closed));
    return summary;
  } finally {
    for (const child of [serve, ...joined]) child.kill('SIGKILL');
  }
}

function start(args: readonly string[], folder: string, stderr: 'pipe' | 'ignore' = 'pipe'): ChildProcess {
  return spawn(process.execPath, ['--disable-warning=ExperimentalWarning', MAIN, ...args], {
    cwd: folder,
    env: { ...process.env, NO_COLOR: '1', HELIOTROPE_HOME: path.join(folder, 'home'), NODE_COMPILE_CACHE },
    stdio: ['ignore', 'pipe', stderr],
  });
}

const closed = (child: ChildProcess): Promise<number | null> =>
  child.exitCode === null && child.signalCode === null
    ? new Promise((resolve) => child.once('close', resolve))
    : Promise.resolve(child.exitCode);
