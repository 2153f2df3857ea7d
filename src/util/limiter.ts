/** Runs a limited number of tasks at once, in the order of the calls. */
export class Limiter {
  #free: number;
  readonly #waiting: (() => void)[] = [];

  constructor(maxTasks: number) {
    this.#free = maxTasks;
  }

  async run<T>(work: () => Promise<T>): Promise<T> {
    if (this.#free > 0) this.#free--;
    else await new Promise<void>((resolve) => this.#waiting.push(resolve));
    try {
      return await work();
    } finally {
      const next = this.#waiting.shift();
      if (next === undefined) this.#free++;
      else next();
    }
  }
}
