/** Ordering and limits for the asynchronous work of merge workers. */

const nothing = (): void => {};

/** A first-in, first-out readers-writer lock. */
export class Turns {
  #alone: Promise<void> = Promise.resolve();
  readonly #shared = new Set<Promise<void>>();

  /** Runs `work` after all earlier work that runs {@link alone}. */
  shared<T>(work: () => Promise<T>): Promise<T> {
    const result = this.#alone.then(work);
    const done: Promise<void> = result.then(nothing, nothing).then(() => void this.#shared.delete(done));
    this.#shared.add(done);
    return result;
  }

  /** Runs `work` after all earlier work, and before all later work. */
  alone<T>(work: () => Promise<T>): Promise<T> {
    const result = Promise.all([this.#alone, ...this.#shared]).then(work);
    this.#shared.clear();
    this.#alone = result.then(nothing, nothing);
    return result;
  }
}

/** Like `Promise.all`, but rejects only once nothing is running. */
export async function allEnded(tasks: readonly Promise<unknown>[]): Promise<void> {
  for (const result of await Promise.allSettled(tasks)) if (result.status === 'rejected') throw result.reason;
}

/** Visits items in order, `lanes` at a time. After a failure, no further item is begun. */
export function inLanes<T>(items: Iterable<T>, lanes: number, visit: (item: T) => Promise<unknown>): Promise<void> {
  const iterator = items[Symbol.iterator]();
  let hasFailed = false;
  const lane = async (): Promise<void> => {
    try {
      for (let next = iterator.next(); next.done !== true && !hasFailed; next = iterator.next())
        await visit(next.value);
    } catch (error) {
      hasFailed = true;
      throw error;
    }
  };
  return allEnded(Array.from({ length: lanes }, lane));
}
