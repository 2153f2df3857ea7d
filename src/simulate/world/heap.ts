/** Gives what is due first, and of what is due at once what was put in first: so a world is the same each time. */
export class Heap<Item> {
  /** A binary heap: no entry is later than the two below it. */
  readonly #entries: Entry<Item>[] = [];
  #added = 0;

  get first(): Pick<Entry<Item>, 'due' | 'item'> | undefined {
    return this.#entries[0];
  }

  add(due: number, item: Item): void {
    const entries = this.#entries;
    const entry = { due, order: this.#added++, item };
    let place = entries.length;
    for (let above = (place - 1) >> 1; place > 0 && isBefore(entry, entries[above]!); above = (place - 1) >> 1) {
      entries[place] = entries[above]!;
      place = above;
    }
    entries[place] = entry;
  }

  removeFirst(): void {
    const entries = this.#entries;
    const last = entries.pop();
    if (last === undefined || entries.length === 0) return;
    let place = 0;
    for (let below = 1; below < entries.length; below = 2 * place + 1) {
      if (below + 1 < entries.length && isBefore(entries[below + 1]!, entries[below]!)) below++;
      if (!isBefore(entries[below]!, last)) break;
      entries[place] = entries[below]!;
      place = below;
    }
    entries[place] = last;
  }
}

interface Entry<Item> {
  readonly due: number;
  readonly order: number;
  readonly item: Item;
}

const isBefore = (a: Entry<unknown>, b: Entry<unknown>): boolean =>
  a.due < b.due || (a.due === b.due && a.order < b.order);
