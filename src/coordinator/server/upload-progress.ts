/** How far a sliced update is, from which a pull estimates how long it still has to wait. */
export class UploadProgress {
  readonly #totalBytes: number;
  /** By slice: the bytes that count as done. */
  readonly #doneBytes = new Map<number, number>();
  readonly #sizes: readonly number[];
  #sumBytes = 0;
  #share = 0;

  /** @param sizes the bytes of each slice */
  constructor(sizes: readonly number[]) {
    this.#sizes = sizes;
    this.#totalBytes = sizes.reduce((sum, size) => sum + size, 0);
  }

  /** From 0 to 1. It never falls, because a pull is extended only while it rises. */
  get share(): number {
    return this.#share;
  }

  /** Bytes on their way count in full: validation overlaps with the transfer, and normally adds no time. */
  arriving(slice: number, bytes: number): void {
    this.#count(slice, bytes);
  }

  /** A slice that waits for its worker counts half, so that a backlog lengthens the wait as it shrinks. */
  arrived(slice: number): void {
    this.#count(slice, this.#sizes[slice]! / 2);
  }

  validated(slice: number): void {
    this.#count(slice, this.#sizes[slice]!);
  }

  #count(slice: number, bytes: number): void {
    this.#sumBytes += bytes - (this.#doneBytes.get(slice) ?? 0);
    this.#doneBytes.set(slice, bytes);
    this.#share = Math.max(this.#share, this.#sumBytes / this.#totalBytes);
  }
}
