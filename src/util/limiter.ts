/** Runs a limited number of tasks at once, in the order of the calls. */
export class Limiter {
  readonly #maxTasks: () => number;
  readonly #waiting: (() => void)[] = [];
  #running = 0;

  /** @param maxTasks a function if the limit may change */
  constructor(maxTasks: number | (() => number)) {
    this.#maxTasks = typeof maxTasks === 'number' ? () => maxTasks : maxTasks;
  }

  async run<T>(work: () => Promise<T>): Promise<T> {
    if (this.#waiting.length === 0 && this.#running < this.#maxTasks()) this.#running++;
    else await new Promise<void>((resolve) => this.#waiting.push(resolve));
    try {
      return await work();
    } finally {
      this.#running--;
      while (this.#waiting.length > 0 && this.#running < this.#maxTasks()) {
        this.#running++;
        this.#waiting.shift()!();
      }
    }
  }
}
