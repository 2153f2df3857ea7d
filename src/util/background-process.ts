/** Runs one long task in a child process at low priority, so that it can neither block nor crash its parent. */

import { fork } from 'node:child_process';
import { flushCompileCache } from 'node:module';
import path from 'node:path';
import { HelioError } from './errors.ts';
import { lowerBackgroundPriority } from './priority.ts';

type Reply = { readonly value: unknown } | { readonly error: ReturnType<HelioError['toJSON']> };

/**
 * Settles only after the process has exited, so its files are closed and the next task cannot overlap it.
 * @param module the process's entry, without a file extension. It calls {@link answerParent}.
 * @param what the task, as the subject of an error message
 * @param signal kills the process
 * @throws HelioError of the task, or HELIO-3006 if the process ends without a result
 */
export function inBackgroundProcess<Result>(
  module: URL,
  what: string,
  request: object,
  signal: AbortSignal,
): Promise<Result> {
  return new Promise((resolve, reject) => {
    const child = fork(new URL(`${module.href}${path.extname(import.meta.url)}`), [], {
      execArgv: [],
      serialization: 'advanced',
      stdio: ['ignore', 'ignore', 'ignore', 'ipc'],
    });
    const kill = (): void => void child.kill('SIGKILL');
    let reply: Reply | undefined;
    const settle = (): void => {
      signal.removeEventListener('abort', kill);
      if (reply !== undefined && 'value' in reply) return resolve(reply.value as Result);
      const { code, what: failure, remedy } = reply?.error ?? unfinished(what, signal);
      reject(new HelioError(code, failure, remedy));
    };
    child.on('message', (message: Reply) => {
      reply = message;
      kill();
    });
    child.on('exit', settle).on('error', () => (child.pid === undefined ? settle() : kill()));
    if (child.pid === undefined) return;
    lowerBackgroundPriority(child.pid);
    if (signal.aborted) return kill();
    signal.addEventListener('abort', kill);
    child.send(request);
  });
}

const unfinished = (what: string, { aborted }: AbortSignal): HelioError =>
  aborted
    ? new HelioError('HELIO-3006', `${what} was canceled.`, 'Try again.')
    : new HelioError('HELIO-3006', `${what} has stopped. It may have run out of memory.`, 'Try again.');

/** In the child process: performs the parent's request. The process ends with its parent. */
export function answerParent<Request>(perform: (request: Request) => Promise<unknown>): void {
  process.on('disconnect', () => process.exit());
  process.once('message', async (request) => {
    const reply = await perform(request as Request).then(
      (value): Reply => ({ value }),
      (error: unknown): Reply => ({
        error: (error instanceof HelioError ? error : unexpected(error)).toJSON(),
      }),
    );
    // The parent kills this process, which therefore does not write the cache on exit.
    flushCompileCache();
    process.send!(reply);
  });
}

const unexpected = (error: unknown): HelioError =>
  new HelioError('HELIO-5003', `Unexpected error (${String(error).slice(0, 500)}).`, 'Report this error.');
