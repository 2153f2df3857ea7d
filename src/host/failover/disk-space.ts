import { statfs } from 'node:fs/promises';
import { diskSpaceOf } from '../../util/disk-space.ts';
import { HelioError } from '../../util/errors.ts';

/** Free space that optional copies of finished runs must leave for active runs. */
const RESERVED_BYTES = 2 ** 30;

export class DiskSpaceMonitor {
  readonly #folder: string;
  #isFull = false;
  #polling: Promise<void> | undefined;

  constructor(folder: string) {
    this.#folder = folder;
  }

  get isFull(): boolean {
    return this.#isFull;
  }

  /** @throws HelioError HELIO-3002 if writing `bytes` would use up the reserve */
  async requireRoom(bytes: number): Promise<void> {
    const { bavail, bsize } = await statfs(this.#folder);
    if (bavail * bsize - bytes > RESERVED_BYTES) return;
    throw new HelioError(
      'HELIO-3002',
      `The disk of ${this.#folder} does not have space for another ${(bytes / 1e9).toFixed(1)} GB.`,
      'Free some disk space.',
    );
  }

  /** Refreshes `isFull` in the background, because a network file system can be slow to respond. */
  look(): Promise<void> {
    this.#polling ??= diskSpaceOf(this.#folder)
      .then(({ state }) => {
        this.#isFull = state === 'full';
      })
      // If statfs fails, the next failed write reports the problem.
      .catch(() => {})
      .finally(() => {
        this.#polling = undefined;
      });
    return this.#polling;
  }
}
