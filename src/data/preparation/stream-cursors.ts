import path from 'node:path';
import { z } from 'zod';
import type { Pins, RunStore } from '../../coordinator/store/run-store.ts';
import { readRebuildable } from '../../util/json-file.ts';

export type CursorStore = Pick<RunStore, 'pin' | 'pinned'>;
type Cursor = readonly number[];
type Stored = Pins['stream']['model'];

const fileSchema = z.object({
  key: z.string(),
  cursors: z.array(z.tuple([z.int().min(0), z.array(z.number()).min(1)])),
});

/** Positions are kept for this many latest windows. Older ones thin out: 32 per doubling of age. */
const DENSE_CURSORS = 64;

/** Where the shuffle windows of a streamed data set start. They are in the run's store, which a standby host shares. */
export class StreamCursors {
  readonly #key: string;
  readonly #store: CursorStore | undefined;
  readonly #tagOf: ((window: number) => number) | undefined;
  readonly #cursors = new Map<number, Cursor>([[0, [0, 0, 0]]]);
  readonly #loaded: Promise<void>;

  /**
   * @param key identifies the settings that the positions depend on; positions under another key are ignored
   * @param tagOf the first number of a window's position; one with another number is ignored too
   */
  constructor(key: string, store: CursorStore | undefined, runFolder: string, tagOf?: (window: number) => number) {
    this.#tagOf = tagOf;
    this.#key = key;
    this.#store = store;
    this.#loaded = this.#load(runFolder);
  }

  /** The last window up to `window` whose start is known. */
  async nearest(window: number): Promise<readonly [window: number, start: Cursor]> {
    await this.#loaded;
    const known = Math.max(...[...this.#cursors.keys()].filter((n) => n <= window));
    return [known, this.#cursors.get(known)!];
  }

  add(window: number, start: Cursor): void {
    this.#cursors.set(window, start);
    // `n & -n` is the largest power of two that divides n.
    for (const n of this.#cursors.keys()) if (n > 0 && window - n > DENSE_CURSORS * (n & -n)) this.#cursors.delete(n);
    // Islands need not wait for the store. Its failure also fails the coordinator's next write, which reports it.
    this.#store?.pin('stream', { model: { key: this.#key, cursors: [...this.#cursors] }, blobs: {} }).catch(() => {});
  }

  async #load(runFolder: string): Promise<void> {
    const adopt = (stored: Stored | undefined): void => {
      for (const [window, start] of stored?.key === this.#key ? stored.cursors : [])
        if (this.#tagOf === undefined || this.#tagOf(window) === start[0]) this.#cursors.set(window, start);
    };
    // Positions that cannot be read are computed again. Versions up to 0.4.0 kept them in a file.
    adopt(readRebuildable(path.join(runFolder, 'stream-cursors.json'), fileSchema));
    await Promise.allSettled([this.#store?.pinned('stream').then((pinned) => adopt(pinned?.model))]);
  }
}
