/**
 * Starts a command before all its arguments are known, so that it loads its modules in the meantime. The parent sends
 * the rest over an IPC channel, which the child then closes.
 */
import type { ChildProcess } from 'node:child_process';

/** The last argument of a command that waits for more. */
export const AWAIT_ARGUMENTS = '--await-arguments';

interface LateArguments {
  readonly args: readonly string[];
  readonly environment: NodeJS.ProcessEnv;
}

/** A failed send means that the child has exited, which its `exit` event reports. */
export const sendArguments = (child: ChildProcess, late: LateArguments): void => void child.send(late, () => {});

/** In the child: waits for the rest of a command line, and exits if the parent does. Returns any other at once. */
export async function withLateArguments(argv: readonly string[]): Promise<readonly string[]> {
  if (argv.at(-1) !== AWAIT_ARGUMENTS || process.send === undefined) return argv;
  const late = await new Promise<LateArguments | undefined>((resolve) => {
    if (!process.connected) resolve(undefined);
    process.once('message', resolve).once('disconnect', () => resolve(undefined));
  });
  if (late === undefined) process.exit(0);
  if (process.connected) process.disconnect?.();
  Object.assign(process.env, late.environment);
  return [...argv.slice(0, -1), ...late.args];
}
