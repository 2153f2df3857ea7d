import { RemoteCalls, type Thread, type ThreadPort } from '../../util/remote-calls.ts';

/** A Web Worker, as a thread with one object to call. */
export class WorkerThread implements Thread {
  readonly #worker: Worker;
  readonly #calls: RemoteCalls;

  /** @param what it is, for messages */
  constructor(worker: Worker, what: string, onNotice: (notice: unknown) => void = () => {}) {
    this.#worker = worker;
    this.#calls = new RemoteCalls(portOf(worker), what, onNotice);
    worker.addEventListener('error', ({ message }) => this.#calls.failAll(new Error(message || 'it could not begin')));
  }

  call<T>(method: string, args: readonly unknown[], handOver: readonly ArrayBuffer[] = []): Promise<T> {
    return this.#calls.call(method, args, handOver);
  }

  async end(): Promise<void> {
    this.#worker.terminate();
  }
}

/** From inside a worker: the way to whoever started it. */
export const callerPort = (): ThreadPort => portOf(globalThis as unknown as Worker);

const portOf = (port: Pick<Worker, 'postMessage' | 'addEventListener'>): ThreadPort => ({
  postMessage: (message, handOver) => port.postMessage(message, [...handOver]),
  listen: (take) => port.addEventListener('message', ({ data }) => take(data)),
});
