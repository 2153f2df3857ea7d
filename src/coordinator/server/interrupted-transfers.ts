import type { PartialTransfer } from '../../protocol/frame.ts';

/** Total memory for partial uploads, one per island. The oldest are dropped first. */
const MAX_BYTES = 256 * 2 ** 20;

/** Keeps partial uploads from broken connections, so that islands can resume them. */
export class InterruptedTransfers {
  readonly #byIsland = new Map<string, PartialTransfer>();
  #bytes = 0;

  /** Stores an island's partial upload, if there is room. */
  keep(island: string, beginnings: readonly PartialTransfer[]): void {
    this.take(island);
    const broken = beginnings.findLast(({ payload, received }) => received < payload.length);
    if (broken === undefined || broken.payload.length > MAX_BYTES) return;
    this.#byIsland.set(island, broken);
    this.#bytes += broken.payload.length;
    for (const oldest of this.#byIsland.keys()) {
      if (this.#bytes <= MAX_BYTES) return;
      this.take(oldest);
    }
  }

  /** Removes and returns an island's partial upload. */
  take(island: string): readonly PartialTransfer[] {
    const broken = this.#byIsland.get(island);
    if (broken === undefined) return [];
    this.#byIsland.delete(island);
    this.#bytes -= broken.payload.length;
    return [broken];
  }
}
