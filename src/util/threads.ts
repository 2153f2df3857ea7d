import { availableParallelism } from 'node:os';
import { type MessagePort, parentPort, SHARE_ENV, Worker } from 'node:worker_threads';
import { reviveFloatFiles } from './float-files.ts';
import { NATIVE_CALL_TIMEOUT_MS, NativeCallGuard } from './native-calls.ts';
import { RemoteCalls, type Thread, type ThreadPort } from './remote-calls.ts';
// Loaded before any worker starts, so that workers share its counters.
import './process-usage.ts';

export interface ThreadOptions {
  /** Whether calls and results may contain arrays on disk (`float-files.ts`). Both ends must set it. */
  readonly sharesFiles?: boolean;
  /** Limit on V8's young generation, for a thread whose work is in typed arrays. Default: V8's. */
  readonly maxYoungGenerationSizeMb?: number;
}

export class ThreadClient implements Thread {
  readonly #worker: Worker;
  readonly #calls: RemoteCalls;
  readonly #nativeCalls = new NativeCallGuard();

  /** `module` is the thread's entry, without a file extension. `what` names the thread in error messages. */
  constructor(module: URL, what: string, onNotice: (notice: unknown) => void = () => {}, options: ThreadOptions = {}) {
    const { maxYoungGenerationSizeMb } = options;
    const ending = import.meta.url.endsWith('.ts') ? '.ts' : '.js';
    // Share the environment: native libraries would not see variables that the thread sets in a private copy.
    this.#worker = new Worker(new URL(`${module.href}${ending}`), {
      env: SHARE_ENV,
      workerData: this.#nativeCalls.workerData,
      resourceLimits: maxYoungGenerationSizeMb === undefined ? {} : { maxYoungGenerationSizeMb },
      // Node would close a file when the thread that opened it ends, though another thread may still hold it.
      trackUnmanagedFds: options.sharesFiles !== true,
    });
    this.#calls = new RemoteCalls(portOf(this.#worker, options), what, onNotice);
    this.#worker.on('error', (error: Error) => this.#calls.failAll(error));
    this.#worker.on('exit', (code) => {
      this.#nativeCalls.release();
      this.#calls.failAll(new Error(`exit code ${code}`));
    });
  }

  call<T>(method: string, args: readonly unknown[], handOver: readonly ArrayBuffer[] = []): Promise<T> {
    return this.#calls.call(method, args, handOver);
  }

  /** Terminating a thread in a native call would abort the process, so one that outlasts the timeout ends after it. */
  async end(timeoutMs = NATIVE_CALL_TIMEOUT_MS): Promise<void> {
    if (await this.#nativeCalls.close(timeoutMs)) return void (await this.#worker.terminate());
    this.#calls.failAll(new Error(`a native call did not return within ${timeoutMs / 1000} s`));
    this.#worker.unref();
    void this.#nativeCalls.close().then(() => this.#worker.terminate());
  }
}

/** More threads would only wait for the disk. */
const MAX_POOL_THREADS = 8;

/**
 * Calls a method of a thread's module once for each list of arguments, in as many threads as there are cores. After a
 * failure, the calls in progress end first, so that each can clean up.
 * @returns the results in order
 */
export async function callInThreads<T>(
  module: URL,
  method: string,
  calls: readonly (readonly unknown[])[],
  signal?: AbortSignal,
): Promise<readonly T[]> {
  const [waiting, results, errors] = [calls.entries(), [] as T[], [] as unknown[]];
  const work = async (): Promise<void> => {
    const thread = new ThreadClient(module, method);
    try {
      for (const [i, args] of waiting) {
        signal?.throwIfAborted();
        if (errors.length === 0) results[i] = await thread.call<T>(method, args);
      }
    } catch (error) {
      errors.push(error);
    }
    await thread.end();
  };
  await Promise.all(Array.from({ length: Math.min(calls.length, availableParallelism(), MAX_POOL_THREADS) }, work));
  if (errors.length > 0) throw errors[0];
  return results;
}

/** Inside a worker thread: the port to the parent thread. */
export const callerPort = (options: ThreadOptions = {}): ThreadPort => portOf(parentPort!, options);

export const portOf = (port: Worker | MessagePort, { sharesFiles }: ThreadOptions = {}): ThreadPort => ({
  postMessage: (message, handOver) => port.postMessage(message, handOver && [...handOver]),
  listen: (take) => void port.on('message', sharesFiles ? (message) => take(reviveFloatFiles(message)) : take),
});
