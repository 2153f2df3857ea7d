/** The discrete-event queue and virtual clock. Simultaneous events run by rank, then in scheduling order. */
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

  /**
   * Schedules an event.
   * @param ready a computation that must finish before the event runs
   * @param rank among simultaneous events, the lowest runs first
   */
  at(atMs: number, happen: () => void, ready?: Promise<unknown>, rank = 0): void {
    this.#events.add(Math.max(atMs, this.#nowMs), { happen, ready }, rank);
  }

  /** The real computation that must finish before the next simulated event, if any. */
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

  /** Runs all events that are due by `untilMs`, without waiting for computations. */
  runUntil(untilMs: number): void {
    while ((this.#events.first?.due ?? Number.POSITIVE_INFINITY) <= untilMs) this.next();
  }
}

interface Planned {
  readonly happen: () => void;
  readonly ready: Promise<unknown> | undefined;
}

/** A binary min-heap by due time and rank. Ties keep insertion order, which makes simulations deterministic. */
export class Heap<Item> {
  readonly #entries: Entry<Item>[] = [];
  #added = 0;

  get first(): Pick<Entry<Item>, 'due' | 'item'> | undefined {
    return this.#entries[0];
  }

  add(due: number, item: Item, rank = 0): void {
    const entries = this.#entries;
    const entry = { due, rank, order: this.#added++, item };
    let index = entries.length;
    for (let parent = (index - 1) >> 1; index > 0 && isBefore(entry, entries[parent]!); parent = (index - 1) >> 1) {
      entries[index] = entries[parent]!;
      index = parent;
    }
    entries[index] = entry;
  }

  removeFirst(): void {
    const entries = this.#entries;
    const last = entries.pop();
    if (last === undefined || entries.length === 0) return;
    let index = 0;
    for (let child = 1; child < entries.length; child = 2 * index + 1) {
      if (child + 1 < entries.length && isBefore(entries[child + 1]!, entries[child]!)) child++;
      if (!isBefore(entries[child]!, last)) break;
      entries[index] = entries[child]!;
      index = child;
    }
    entries[index] = last;
  }
}

interface Entry<Item> {
  readonly due: number;
  readonly rank: number;
  readonly order: number;
  readonly item: Item;
}

const isBefore = (a: Entry<unknown>, b: Entry<unknown>): boolean =>
  a.due < b.due || (a.due === b.due && (a.rank - b.rank || a.order - b.order) < 0);

/** Wraps a promise for a timeline event, which waits for `ready` and then reads `result` synchronously. */
export function computed<T>(promise: Promise<T>): { readonly ready: Promise<void>; readonly result: T } {
  const box = {} as { result: T };
  const ready = promise.then((result) => {
    box.result = result;
  });
  // Avoid an unhandled rejection: if the simulation ends first, nothing awaits `ready`.
  ready.catch(() => {});
  return {
    ready,
    get result() {
      return box.result;
    },
  };
}
