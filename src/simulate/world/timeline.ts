import { Heap } from './heap.ts';

/** The discrete-event queue and virtual clock. Simultaneous events run in the order in which they were scheduled. */
export class Timeline {
  readonly #events = new Heap<Planned>();
  readonly #startMs: number;
  #nowMs = 0;
  /** Number of events processed. */
  happened = 0;

  /** @param startMs start time in Unix milliseconds */
  constructor(startMs = 0) {
    this.#startMs = startMs;
  }

  /** Time since the start. */
  get nowMs(): number {
    return this.#nowMs;
  }

  /** Current time in Unix milliseconds. */
  get dateMs(): number {
    return this.#startMs + this.#nowMs;
  }

  /** Schedules an event. @param ready a computation that must finish before the event runs */
  at(atMs: number, happen: () => void, ready?: Promise<unknown>): void {
    this.#events.add(Math.max(atMs, this.#nowMs), { happen, ready });
  }

  /** The computation that the next event waits for, if any. */
  get ready(): Promise<unknown> | undefined {
    return this.#events.first?.item.ready;
  }

  /** Advances to the next event and runs it. @returns false if there is none */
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
