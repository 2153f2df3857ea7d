/** Delivers items in arrival order, even if some of them resolve asynchronously. */
export class InOrder<T> {
  readonly #deliver: (item: T) => void;
  readonly #failed: (error: unknown) => void;
  #pending = 0;
  #last: Promise<void> = Promise.resolve();

  /** @param failed receives errors thrown by `deliver` and rejections of items */
  constructor(deliver: (item: T) => void, failed: (error: unknown) => void) {
    this.#deliver = deliver;
    this.#failed = failed;
  }

  put(item: T | Promise<T>): void {
    if (this.#pending === 0 && !(item instanceof Promise)) return this.#now(item);
    // The item may reject before its turn; an unhandled rejection would end the process.
    if (item instanceof Promise) item.catch(() => {});
    this.#pending++;
    this.#last = this.#last
      .then(() => item)
      .then((ready) => this.#now(ready), this.#failed)
      .then(() => void this.#pending--);
  }

  #now(item: T): void {
    try {
      this.#deliver(item);
    } catch (error) {
      this.#failed(error);
    }
  }
}
