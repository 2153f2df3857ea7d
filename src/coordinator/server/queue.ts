/** A FIFO queue with amortized O(1) operations. In a large run, one event can produce a million effects. */
export class Queue<T> {
  #items: T[] = [];
  #next = 0;

  get length(): number {
    return this.#items.length - this.#next;
  }

  add(items: Iterable<T>): void {
    for (const item of items) this.#items.push(item);
  }

  /** @returns undefined if the queue is empty */
  take(): T | undefined {
    if (this.length === 0) return undefined;
    const item = this.#items[this.#next++];
    // Taken items are dropped when they are half of all, so that each item is moved once on average.
    if (2 * this.#next >= this.#items.length) {
      this.#items = this.#items.slice(this.#next);
      this.#next = 0;
    }
    return item;
  }

  clear(): void {
    this.#items = [];
    this.#next = 0;
  }
}
