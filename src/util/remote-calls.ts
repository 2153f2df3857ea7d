import { type ErrorJson, errorFromJson, HelioError } from './errors.ts';

/** A remote procedure call to an object in another Node or browser thread. Calls run sequentially, in arrival order. */

export interface Call {
  readonly id: number;
  readonly method: string;
  readonly args: readonly unknown[];
}
interface Reply {
  readonly id: number;
  readonly result?: unknown;
  readonly error?: {
    readonly known: ErrorJson | undefined;
    readonly message: string;
  };
}
/** A message from the thread that is not a reply to a call. */
interface Notice {
  readonly notice: unknown;
}

export interface ThreadPort {
  /** @param handOver buffers to transfer instead of copying */
  postMessage(message: unknown, handOver: readonly ArrayBuffer[]): void;
  listen(take: (message: unknown) => void): void;
}

/** A worker thread that exposes the methods of one object. */
export interface Thread {
  /** @param handOver buffers to transfer instead of copying */
  call<T>(method: string, args: readonly unknown[], handOver?: readonly ArrayBuffer[]): Promise<T>;
  end(): Promise<void>;
}

/** The client side: sends calls and matches replies to them. */
export class RemoteCalls {
  readonly #port: ThreadPort;
  readonly #what: string;
  readonly #pending = new Map<number, PromiseWithResolvers<unknown>>();
  #calls = 0;
  /** Set when the thread ends, so that later calls fail with the cause. */
  #failure: HelioError | undefined;

  /** @param what the thread's name in error messages */
  constructor(port: ThreadPort, what: string, onNotice: (notice: unknown) => void = () => {}) {
    this.#port = port;
    this.#what = what;
    port.listen((message) => {
      const reply = message as Reply | Notice;
      if ('notice' in reply) return onNotice(reply.notice);
      const { id, result, error } = reply;
      const call = this.#pending.get(id);
      this.#pending.delete(id);
      if (error === undefined) call?.resolve(result);
      else call?.reject(revive(error));
    });
  }

  call<T>(method: string, args: readonly unknown[], handOver: readonly ArrayBuffer[] = []): Promise<T> {
    if (this.#failure !== undefined) return Promise.reject(this.#failure);
    const id = this.#calls++;
    const call = Promise.withResolvers<unknown>();
    this.#pending.set(id, call);
    this.#port.postMessage({ id, method, args } satisfies Call, handOver);
    return call.promise as Promise<T>;
  }

  /** Rejects all pending and future calls after the thread has ended. */
  failAll(cause: Error): void {
    this.#failure ??= new HelioError(
      'HELIO-2001',
      `The ${this.#what} thread ended: ${cause.message}.`,
      'Check free memory with `heliotrope doctor`, then resume the run or join it again.',
      { cause },
    );
    for (const call of this.#pending.values()) call.reject(this.#failure);
    this.#pending.clear();
  }
}

/**
 * Runs incoming calls on `target`. `handOver` selects the buffers of a result to transfer instead of copying.
 * @param concurrent methods that start at once, without waiting for earlier calls or delaying later ones
 */
export function answerCalls(
  port: ThreadPort,
  target: object,
  handOver: (method: string, result: unknown) => readonly ArrayBuffer[],
  concurrent: readonly string[] = [],
): void {
  let queue = Promise.resolve();
  port.listen((message) => {
    const call = message as Call;
    const run = async (): Promise<void> => {
      const reply = await answer(target, call);
      port.postMessage(reply, reply.error === undefined ? handOver(call.method, reply.result) : []);
    };
    if (concurrent.includes(call.method)) void run();
    else queue = queue.then(run);
  });
}

export const notify = (port: ThreadPort, notice: unknown): void => port.postMessage({ notice } satisfies Notice, []);

async function answer(target: object, { id, method, args }: Call): Promise<Reply> {
  try {
    const operation = (target as Record<string, (...args: unknown[]) => unknown>)[method]!;
    return { id, result: await operation.apply(target, [...args]) };
  } catch (error) {
    const known = error instanceof HelioError ? error.toJSON() : undefined;
    return { id, error: { known, message: error instanceof Error ? (error.stack ?? error.message) : String(error) } };
  }
}

function revive({ known, message }: NonNullable<Reply['error']>): Error {
  return known === undefined ? new Error(message) : errorFromJson(known);
}
