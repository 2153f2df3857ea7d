import { type MessagePort, parentPort, SHARE_ENV, Worker } from 'node:worker_threads';
import { RemoteCalls, type Thread, type ThreadPort } from './remote-calls.ts';

/** Worker threads of Node. */
export class ThreadClient implements Thread {
  readonly #worker: Worker;
  readonly #calls: RemoteCalls;

  /** @param module of the thread, without its ending @param what it is, for messages */
  constructor(module: URL, what: string, onNotice: (notice: unknown) => void = () => {}) {
    const ending = import.meta.url.endsWith('.ts') ? '.ts' : '.js';
    // With its own copy of the environment a thread could not turn off what libraries in C++ do by default.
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

/** From inside a thread: the way to whoever started it. */
export const callerPort = (): ThreadPort => portOf(parentPort!);

const portOf = (port: Worker | MessagePort): ThreadPort => ({
  postMessage: (message, handOver) => port.postMessage(message, handOver),
  listen: (take) => void port.on('message', take),
});
