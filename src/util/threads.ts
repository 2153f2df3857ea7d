import { type MessagePort, parentPort, SHARE_ENV, Worker } from 'node:worker_threads';
import { RemoteCalls, type Thread, type ThreadPort } from './remote-calls.ts';

export class ThreadClient implements Thread {
  readonly #worker: Worker;
  readonly #calls: RemoteCalls;

  /** `module` is the thread's entry, without a file extension. `what` names the thread in error messages. */
  constructor(module: URL, what: string, onNotice: (notice: unknown) => void = () => {}) {
    const ending = import.meta.url.endsWith('.ts') ? '.ts' : '.js';
    // Share the environment: native libraries would not see variables that the thread sets in a private copy.
    this.#worker = new Worker(new URL(`${module.href}${ending}`), { env: SHARE_ENV });
    this.#calls = new RemoteCalls(portOf(this.#worker), what, onNotice);
    this.#worker.on('error', (error) => this.#calls.failAll(error));
    this.#worker.on('exit', (code) => this.#calls.failAll(new Error(`exit code ${code}`)));
  }

  call<T>(method: string, args: readonly unknown[], handOver: readonly ArrayBuffer[] = []): Promise<T> {
    return this.#calls.call(method, args, handOver);
  }

  async end(): Promise<void> {
    await this.#worker.terminate();
  }
}

/** Inside a worker thread: the port to the parent thread. */
export const callerPort = (): ThreadPort => portOf(parentPort!);

const portOf = (port: Worker | MessagePort): ThreadPort => ({
  postMessage: (message, handOver) => port.postMessage(message, handOver),
  listen: (take) => void port.on('message', take),
});
