import { type ChildProcess, spawn } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { onTestFinished } from 'vitest';
import { MAIN, type Running, scratch } from '../../e2e/command.ts';

/** Runs launch files on a machine that has the real `heliotrope` command. */

export interface Launched {
  readonly child: ChildProcess;
  readonly status: Promise<number | null>;
  stderr(): string;
}

/** Starts a command with a new home folder. Its process group is killed when the test ends. */
export function launch([file, ...args]: readonly string[], environment: Readonly<Record<string, string>>): Launched {
  const home = scratch();
  const programs = {
    heliotrope: `exec '${process.execPath}' --disable-warning=ExperimentalWarning '${MAIN}' "$@"`,
    srun: `while [ "\${1#--}" != "$1" ]; do shift; done; exec "$@"`,
  };
  for (const [name, script] of Object.entries(programs))
    writeFileSync(path.join(home, name), `#!/bin/sh\n${script}\n`, { mode: 0o755 });
  const { NODE_COMPILE_CACHE } = process.env;
  const env = {
    NODE_COMPILE_CACHE,
    HOME: home,
    ...environment,
    PATH: `${home}:${environment.PATH ?? '/usr/bin:/bin'}`,
  };
  const child = spawn(file!, args, { cwd: home, env, stdio: ['ignore', 'ignore', 'pipe'], detached: true });
  let stderr = '';
  child.stderr.on('data', (data) => {
    stderr += data;
  });
  onTestFinished(() => {
    if (child.exitCode === null && child.signalCode === null) process.kill(-child.pid!, 'SIGKILL');
  });
  return { child, status: new Promise((resolve) => child.once('close', resolve)), stderr: () => stderr };
}

export async function invitationOf(host: Omit<Running, 'child'>): Promise<string> {
  const invited = /heliotrope join '([^']+)'/;
  await host.said(invited);
  return invited.exec(host.stderr())![1]!;
}
