/** A binary min-heap by due time. Ties keep insertion order, which makes simulations deterministic. */
export class Heap<Item> {
  readonly #entries: Entry<Item>[] = [];
  #added = 0;

  get first(): Pick<Entry<Item>, 'due' | 'item'> | undefined {
    return this.#entries[0];
  }

  add(due: number, item: Item): void {
    const entries = this.#entries;
    const entry = { due, order: this.#added++, item };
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
  readonly order: number;
  readonly item: Item;
}

const isBefore = (a: Entry<unknown>, b: Entry<unknown>): boolean =>
  a.due < b.due || (a.due === b.due && a.order < b.order);
