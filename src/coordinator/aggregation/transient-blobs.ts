import { setTimeout as sleep } from 'node:timers/promises';
import pLimit from 'p-limit';
import type { BlobStore } from '../store/blobs.ts';
import { inLanes, type Turns } from './turns.ts';

const MAX_DELETIONS = 32;
const CLOSE_MS = 5_000;

/** A sliced run releases thousands of blobs at once. */
export const deleteBlobs = (blobs: Pick<BlobStore, 'delete'>, names: readonly string[]): Promise<void> =>
  inLanes(names, MAX_DELETIONS, (blob) => blobs.delete(blob));

/**
 * Deletes the blobs that the run's database never refers to: uploads that did not enter the log, and slices that
 * islands have downloaded. What a failure or a crash leaves behind is deleted when the run resumes.
 */
export class TransientBlobs {
  readonly #blobs: BlobStore | undefined;
  readonly #turns: Turns;
  readonly #limiter = pLimit(MAX_DELETIONS);
  readonly #deleting = new Set<Promise<unknown>>();
  readonly #holders = new Map<string, number>();

  constructor(blobs: BlobStore | undefined, turns: Turns) {
    this.#blobs = blobs;
    this.#turns = turns;
  }

  /** @param blob a name that no other payload can have */
  delete(blob: string): void {
    this.#track(this.#limiter(() => this.#blobs!.delete(blob)));
  }

  /** Deletes an island's upload of `BlobStore.transfers`. */
  deleteUpload(name: string): void {
    this.#track(this.#limiter(() => this.#blobs!.transfers!.deleteUpload(name)));
  }

  /**
   * Keeps a blob until all its holders have called the result. Equal slices share a name, so write and hold the blob
   * in one turn alone, during which no deletion runs.
   */
  hold(blob: string): () => void {
    this.#holders.set(blob, (this.#holders.get(blob) ?? 0) + 1);
    let isHeld = true;
    return () => {
      if (!isHeld) return;
      isHeld = false;
      const left = this.#holders.get(blob)! - 1;
      if (left > 0) return void this.#holders.set(blob, left);
      this.#holders.delete(blob);
      const unlessHeld = async (): Promise<void> => (this.#holders.has(blob) ? undefined : this.#blobs!.delete(blob));
      this.#track(this.#turns.shared(() => this.#limiter(unlessHeld)));
    };
  }

  /** Waits briefly for the deletions that have begun. */
  async settled(): Promise<void> {
    await Promise.race([Promise.all(this.#deleting), sleep(CLOSE_MS, undefined, { ref: false })]);
  }

  #track(deletion: Promise<void>): void {
    const done: Promise<unknown> = deletion.catch(() => {}).then(() => this.#deleting.delete(done));
    this.#deleting.add(done);
  }
}
