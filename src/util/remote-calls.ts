import { type ErrorCode, HelioError } from './errors.ts';

/** Calls of one object's methods from another thread, of Node or of a browser, carried out one after the other in the order in which they came. */

export interface Call {
  readonly id: number;
  readonly method: string;
  readonly args: readonly unknown[];
}
interface Reply {
  readonly id: number;
  readonly result?: unknown;
  readonly error?: {
    readonly known: { readonly code: ErrorCode; readonly what: string; readonly remedy: string } | undefined;
    readonly message: string;
  };
}
/** A word from the thread that answers no call. */
interface Notice {
  readonly notice: unknown;
}

/** The way to the other thread. */
export interface ThreadPort {
  /** @param handOver memory that the other side gets and this one loses, instead of a copy */
  postMessage(message: unknown, handOver: readonly ArrayBuffer[]): void;
  /** From now on `take` gets what comes. */
  listen(take: (message: unknown) => void): void;
}

/** Another thread, which has one object to call. */
export interface Thread {
  /** @param handOver memory that the thread gets and this one loses, instead of a copy */
  call<T>(method: string, args: readonly unknown[], handOver?: readonly ArrayBuffer[]): Promise<T>;
  end(): Promise<void>;
}

/** The caller's side. */
export class RemoteCalls {
  readonly #port: ThreadPort;
  readonly #what: string;
  readonly #open = new Map<number, PromiseWithResolvers<unknown>>();
  #calls = 0;
  /** Why the thread is gone; it may have ended between two calls, when there was nobody to tell. */
  #gone: HelioError | undefined;

  /** @param what the thread is, for messages */
  constructor(port: ThreadPort, what: string, onNotice: (notice: unknown) => void = () => {}) {
    this.#port = port;
    this.#what = what;
    port.listen((message) => {
      const reply = message as Reply | Notice;
      if ('notice' in reply) return onNotice(reply.notice);
      const { id, result, error } = reply;
      const call = this.#open.get(id);
      this.#open.delete(id);
      if (error === undefined) call?.resolve(result);
      else call?.reject(revive(error));
    });
  }

  call<T>(method: string, args: readonly unknown[], handOver: readonly ArrayBuffer[] = []): Promise<T> {
    if (this.#gone !== undefined) return Promise.reject(this.#gone);
    const id = this.#calls++;
    const call = Promise.withResolvers<unknown>();
    this.#open.set(id, call);
    this.#port.postMessage({ id, method, args } satisfies Call, handOver);
    return call.promise as Promise<T>;
  }

  /** The thread is gone: nobody answers any more, neither what was asked nor what will be. */
  failAll(cause: Error): void {
    this.#gone ??= new HelioError(
      'HELIO-2001',
      `The ${this.#what} thread ended: ${cause.message}.`,
      'Check the memory that is left (`heliotrope doctor`), and resume the run or join it again.',
      { cause },
    );
    for (const call of this.#open.values()) call.reject(this.#gone);
    this.#open.clear();
  }
}

/**
 * The thread's side.
 *
 * @param handOver memory of a result that the caller gets and this thread loses, instead of a copy
 */
export function answerCalls(
  port: ThreadPort,
  target: object,
  handOver: (method: string, result: unknown) => readonly ArrayBuffer[],
): void {
  let queue = Promise.resolve();
  port.listen((message) => {
    const call = message as Call;
    queue = queue.then(async () => {
      const reply = await answer(target, call);
      port.postMessage(reply, reply.error === undefined ? handOver(call.method, reply.result) : []);
    });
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
  return known === undefined ? new Error(message) : new HelioError(known.code, known.what, known.remedy);
}
