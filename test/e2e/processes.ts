/** The child processes of `command.ts`. Test files share workers, so `setup.ts` cleans up after each. */
import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import type { CommandRequest } from './command-server.ts';

/** A process of command-server.ts. */
export interface Server {
  readonly process: ChildProcess;
  /** The variables that it started with, which Node or the program may have read only once. */
  readonly variables: string;
  /** The commands whose code it has loaded. */
  readonly commands: Set<string>;
}

/** Processes that run a command. One that a test has left would slow down later tests. */
export const running = new Set<ChildProcess>();
/** The most recently used is the last. */
export const idleServers = new Set<Server>();

const MAX_KEPT_SERVERS = 4;

const killRunning = (): void => {
  for (const child of running) child.kill('SIGKILL');
};
process.once('exit', killRunning);

/** Whether its earlier commands have left no timer, socket or child process, and little memory. */
async function isReusable({ process: server }: Server): Promise<boolean> {
  if (!server.connected) return false;
  const answered = new AbortController();
  server.send({ isReusable: true } satisfies CommandRequest, () => {});
  const [reply] = await Promise.race([once(server, 'message', answered), once(server, 'exit', answered)]);
  answered.abort();
  return reply === true;
}

/** Ends all commands, and keeps a few servers for the next test file. */
export async function endCommands(): Promise<void> {
  killRunning();
  for (const [age, server] of [...idleServers].reverse().entries()) {
    if (age < MAX_KEPT_SERVERS && (await isReusable(server))) continue;
    idleServers.delete(server);
    server.process.kill('SIGKILL');
  }
}
