import { type ChildProcess, spawn } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';
import type { ServeLine } from '../../src/report/records.ts';
import type { Summary } from '../../src/report/summary.ts';

/** The commands that a user types, in processes of their own on this machine. */

const MAIN = path.resolve(import.meta.dirname, '../../src/cli/main.ts');

/** Dozens of them start: what one has compiled the next need not. */
const NODE_COMPILE_CACHE = path.join(tmpdir(), 'heliotrope-compiled');

/** A site, and the files that it trains on and shows nobody. */
export interface Site {
  readonly name: string;
  readonly data: readonly string[];
}

/** Runs `heliotrope … --json` to its end. @throws Error with what it said when it failed */
export async function heliotrope<T>(args: readonly string[], folder: string): Promise<T> {
  const child = start([...args, '--json'], folder);
  const [said, errors, code] = await Promise.all([text(child.stdout!), text(child.stderr!), closed(child)]);
  if (code !== 0) throw new Error(`heliotrope ${args.join(' ')} ended with ${code}: ${errors.trim().slice(-2_000)}`);
  return JSON.parse(said) as T;
}

/**
 * `heliotrope serve`, and `heliotrope join --data` for each site.
 *
 * @param options of each site
 * @throws Error when one of them failed; nothing is left running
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
    void Promise.all([text(site.stderr!), closed(site)]).then(([said, code]) => {
      if (code !== 0) failed.reject(new Error(`${name} ended with ${code}: ${said.trim().slice(-2_000)}`));
    });
  };
  const served = async (): Promise<Summary> => {
    for await (const line of createInterface({ input: serve.stdout! })) {
      const told = JSON.parse(line) as ServeLine;
      if (told.kind === 'serving') for (const site of sites) join(told.invitation, site);
      if (told.kind === 'error') throw new Error(`${told.code}: ${told.what}`);
      if (told.kind === 'result') return told.summary;
    }
    throw new Error('the host ended without a result');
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
