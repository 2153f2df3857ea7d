import { Heap } from './heap.ts';

/** What is to happen, in the order of its time; of what happens at once, what was planned first. */
export class Timeline {
  readonly #events = new Heap<Planned>();
  readonly #startMs: number;
  #nowMs = 0;
  /** How many have happened. */
  happened = 0;

  /** @param startMs when it begins, in milliseconds since 1970 */
  constructor(startMs = 0) {
    this.#startMs = startMs;
  }

  /** Since it began. */
  get nowMs(): number {
    return this.#nowMs;
  }

  /** In milliseconds since 1970. */
  get dateMs(): number {
    return this.#startMs + this.#nowMs;
  }

  /** @param ready of one that needs what is still being computed */
  at(atMs: number, happen: () => void, ready?: Promise<unknown>): void {
    this.#events.add(Math.max(atMs, this.#nowMs), { happen, ready });
  }

  /** What the next event needs; undefined where it may happen at once. */
  get ready(): Promise<unknown> | undefined {
    return this.#events.first?.item.ready;
  }

  /** Goes to the next event and lets it happen. @returns false where there is none */
  next(): boolean {
    const { first } = this.#events;
    if (first === undefined) return false;
    this.#events.removeFirst();
    this.#nowMs = first.due;
    this.happened++;
    first.item.happen();
    return true;
  }
}

interface Planned {
  readonly happen: () => void;
  readonly ready: Promise<unknown> | undefined;
}
