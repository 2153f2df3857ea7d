/** Starts the child processes of a local run. */

import { type ChildProcess, spawn } from 'node:child_process';
import { ENTRY } from '../../../util/cli-entry.ts';

export const selfCommand = (args: readonly string[]): readonly string[] => [
  process.execPath,
  ...process.execArgv,
  ENTRY,
  ...args,
];

export const spawnSelf = (
  args: readonly string[],
  stderr: 'inherit' | 'pipe',
  environment?: NodeJS.ProcessEnv,
): ChildProcess => spawnDetached(selfCommand(args), stderr, environment);

/** Starts a process in its own group, so that Ctrl-C reaches only the supervisor. */
export function spawnDetached(
  [program, ...args]: readonly string[],
  stderr: 'inherit' | 'pipe',
  environment: NodeJS.ProcessEnv = {},
  channels: readonly 'ipc'[] = [],
): ChildProcess {
  return spawn(program!, args, {
    // Only a parent that reads a child's notices asks for JSON.
    env: { ...process.env, HELIOTROPE_NOTICES: undefined, ...environment },
    stdio: ['pipe', 'pipe', stderr, ...channels],
    detached: true,
    windowsHide: true,
  });
}
