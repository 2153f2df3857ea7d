/** Runs an asynchronous task repeatedly, never twice at once. */
export class Ticker {
  readonly #task: () => Promise<void>;
  readonly #timer: NodeJS.Timeout;
  #running: Promise<void> | undefined;
  #isWanted = false;
  #isStopped = false;

  /** @param onError receives an error once, until the task succeeds or fails differently */
  constructor(intervalMs: number, task: () => Promise<void>, onError: (error: unknown) => void) {
    let lastError: string | undefined;
    this.#task = () =>
      task().then(
        () => {
          lastError = undefined;
        },
        (error: unknown) => {
          if (String(error) !== lastError) onError(error);
          lastError = String(error);
        },
      );
    this.#timer = setInterval(() => this.#running === undefined && this.wake(), intervalMs).unref();
  }

  /** Runs the task now, or as soon as it has ended. */
  wake(): void {
    this.#isWanted = true;
    if (this.#running !== undefined || this.#isStopped) return;
    this.#isWanted = false;
    this.#running = this.#task().then(() => {
      this.#running = undefined;
      if (this.#isWanted) this.wake();
    });
  }

  async stop(): Promise<void> {
    this.#isStopped = true;
    clearInterval(this.#timer);
    await this.#running;
  }
}

/** Runs tasks with the same key one at a time. */
export class KeyedQueue {
  readonly #last = new Map<string, Promise<unknown>>();

  run<T>(key: string, task: () => Promise<T>): Promise<T> {
    const result = Promise.resolve(this.#last.get(key)).then(task);
    const ended: Promise<unknown> = result
      .catch(() => {})
      .then(() => this.#last.get(key) === ended && this.#last.delete(key));
    this.#last.set(key, ended);
    return result;
  }

  async drained(): Promise<void> {
    await Promise.all(this.#last.values());
  }
}

/** The result of `work`, or undefined if it takes longer than `ms`. The work continues. */
export async function orTimeout<T>(work: Promise<T>, ms: number): Promise<T | undefined> {
  const { promise: late, resolve } = Promise.withResolvers<undefined>();
  const timer = setTimeout(() => resolve(undefined), ms);
  try {
    return await Promise.race([work, late]);
  } finally {
    clearTimeout(timer);
  }
}

/** Maps a long list one item at a time. SQLite's promises resolve at once, so other requests get a turn in between. */
export async function inTurn<T, R>(items: readonly T[], work: (item: T) => Promise<R>): Promise<R[]> {
  const results: R[] = [];
  for (const item of items) {
    results.push(await work(item));
    await new Promise(setImmediate);
  }
  return results;
}
