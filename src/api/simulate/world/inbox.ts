/** Delivers messages in order: a payload that is still being assembled blocks later ones, as on a real connection. */
export class Inbox<Item> {
  readonly #handle: (item: Item) => void;
  #slots: { item: Item | undefined }[] = [];

  constructor(handle: (item: Item) => void) {
    this.#handle = handle;
  }

  take(item: Item): void {
    this.expect()(item);
  }

  /** Reserves a place in the queue for a message in flight. @returns the function that fills that place */
  expect(): (item: Item) => void {
    const slot: { item: Item | undefined } = { item: undefined };
    this.#slots.push(slot);
    return (item) => {
      slot.item = item;
      for (let first = this.#slots[0]; first?.item !== undefined; first = this.#slots[0]) {
        this.#slots.shift();
        this.#handle(first.item);
      }
    };
  }

  clear(): void {
    this.#slots = [];
  }
}
