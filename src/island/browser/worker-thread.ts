import { RemoteCalls, type Thread, type ThreadPort } from '../../util/remote-calls.ts';

export class WorkerThread implements Thread {
  readonly #worker: Worker;
  readonly #calls: RemoteCalls;

  /** @param what the worker's name in error messages */
  constructor(worker: Worker, what: string, onNotice: (notice: unknown) => void = () => {}) {
    this.#worker = worker;
    this.#calls = new RemoteCalls(portOf(worker), what, onNotice);
    worker.addEventListener('error', ({ message }) =>
      this.#calls.failAll(new Error(message || 'the worker failed to start')),
    );
  }

  call<T>(method: string, args: readonly unknown[], transfer: readonly ArrayBuffer[] = []): Promise<T> {
    return this.#calls.call(method, args, transfer);
  }

  async end(): Promise<void> {
    this.#worker.terminate();
  }
}

/** Inside a worker: the message port to its parent. */
export const callerPort = (): ThreadPort => portOf(globalThis as unknown as Worker);

const portOf = (port: Pick<Worker, 'postMessage' | 'addEventListener'>): ThreadPort => ({
  postMessage: (message, transfer) => port.postMessage(message, [...transfer]),
  listen: (take) => port.addEventListener('message', ({ data }) => take(data)),
});
