import { statfs } from 'node:fs/promises';
import { HelioError } from '../../util/errors.ts';

/** With less than this, a run's folder is soon not whole any more: its costs, its logs, what islands are sent. */
const LEAST_BYTES = 2 ** 22;

/** What is fetched only for whoever may read it here leaves so much to runs that are under way. */
const KEPT_BYTES = 2 ** 30;

/** Whether there is room where a host keeps its runs. */
export class DiskRoom {
  readonly #folder: string;
  #isFull = false;
  #looking: Promise<void> | undefined;

  constructor(folder: string) {
    this.#folder = folder;
  }

  get isFull(): boolean {
    return this.#isFull;
  }

  /** @throws HelioError HELIO-3002 when that many bytes more would fill the disk */
  async requireRoom(bytes: number): Promise<void> {
    const { bavail, bsize } = await statfs(this.#folder);
    if (bavail * bsize - bytes > KEPT_BYTES) return;
    throw new HelioError(
      'HELIO-3002',
      `The disk of ${this.#folder} has no room for ${(bytes / 1e9).toFixed(1)} GB more.`,
      'Free some.',
    );
  }

  /** A disk of the network may take long to answer: nobody waits for it. */
  look(): Promise<void> {
    this.#looking ??= statfs(this.#folder)
      .then(({ bavail, bsize }) => {
        this.#isFull = bavail * bsize < LEAST_BYTES;
      })
      // Where that is not known, what is written says so.
      .catch(() => {})
      .finally(() => {
        this.#looking = undefined;
      });
    return this.#looking;
  }
}
