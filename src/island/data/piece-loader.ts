import { DATA_PIECE_BYTES, MAX_PACKED_BYTES } from '../../exchange/protocol/delivery.ts';
import { digest, hex } from '../../exchange/protocol/hash.ts';
import { HelioError } from '../../util/errors.ts';
import type { DataPort } from './data-port.ts';
import { gunzipAtMost } from './decode.ts';

/** Maximum concurrent prefetches. Pieces that a batch needs now are all requested at once. */
const MAX_PREFETCHES = 32;
/** Downloads of a corrupt piece before giving up. */
const MAX_ATTEMPTS = 3;

export interface PieceRef {
  readonly hash: string;
  /** Uncompressed size. */
  readonly bytes: number;
}

/** Loads decompressed, hash-checked pieces from memory, the island's disk cache or the coordinator. */
export class PieceLoader {
  readonly #port: DataPort;
  readonly #memoryBytes: number;
  /** In LRU order, most recent last. */
  readonly #memory = new Map<string, Uint8Array>();
  #bytes = 0;
  readonly #inFlight = new Map<string, Promise<void>>();
  #missing = new Map<string, PieceRef>();

  constructor(port: DataPort, memoryBytes: number) {
    this.#port = port;
    this.#memoryBytes = memoryBytes;
  }

  /** Returns a piece from memory, or records it as missing. */
  get(wanted: PieceRef): Uint8Array | undefined {
    const cached = this.#memory.get(wanted.hash);
    if (cached === undefined) {
      this.#missing.set(wanted.hash, wanted);
      return undefined;
    }
    this.#memory.delete(wanted.hash);
    this.#memory.set(wanted.hash, cached);
    return cached;
  }

  /** Calls `make` repeatedly, loading the pieces that it misses, until it misses none. */
  async made<T>(make: () => T): Promise<T> {
    for (;;) {
      const [result, missing] = this.#attempt(make);
      if (missing.length === 0) {
        this.#evict();
        return result;
      }
      await Promise.all(missing.map((wanted) => this.#load(wanted)));
    }
  }

  /** Prefetches the pieces that `make` reads. @returns whether there is capacity to prefetch more */
  ahead(make: () => unknown): boolean {
    for (const wanted of this.#attempt(make)[1]) {
      // A failed piece is requested again when it is needed, and the error is thrown then.
      this.#load(wanted).catch(() => {});
    }
    return (
      this.#inFlight.size < MAX_PREFETCHES && this.#bytes + this.#inFlight.size * DATA_PIECE_BYTES < this.#memoryBytes
    );
  }

  #attempt<T>(make: () => T): readonly [T, readonly PieceRef[]] {
    this.#missing = new Map();
    const result = make();
    return [result, [...this.#missing.values()]];
  }

  #load(wanted: PieceRef): Promise<void> {
    const before = this.#inFlight.get(wanted.hash);
    if (before !== undefined) return before;
    const loading = this.#fetch(wanted).finally(() => this.#inFlight.delete(wanted.hash));
    this.#inFlight.set(wanted.hash, loading);
    return loading;
  }

  async #fetch(wanted: PieceRef): Promise<void> {
    const { hash } = wanted;
    const stored = await this.#port.kept(hash);
    const known = stored === undefined ? undefined : await verified(stored, wanted);
    if (known !== undefined) return this.#keep(hash, known);
    for (let tries = 1; ; tries++) {
      const packed = await this.#port.ask(`pieces/${hash}`, MAX_PACKED_BYTES);
      const bytes = await verified(packed, wanted);
      if (bytes !== undefined) {
        await this.#port.keep(hash, packed);
        return this.#keep(hash, bytes);
      }
      if (tries === MAX_ATTEMPTS)
        throw new HelioError(
          'HELIO-4009',
          `Piece ${hash.slice(0, 12)}… of the run's data failed its hash check ${tries} times.`,
          "A proxy may be changing the host's responses, or the host's disk is damaged. Tell the host, then join again.",
        );
    }
  }

  #keep(hash: string, bytes: Uint8Array): void {
    if (!this.#memory.has(hash)) this.#bytes += bytes.length;
    this.#memory.set(hash, bytes);
  }

  /** Evicts only between batches, because one batch may need more than the memory limit. */
  #evict(): void {
    for (const [hash, { length }] of this.#memory) {
      if (this.#bytes <= this.#memoryBytes) return;
      this.#memory.delete(hash);
      this.#bytes -= length;
    }
  }
}

/** Decompresses a piece; undefined if its hash does not match. */
async function verified(packed: Uint8Array, { hash, bytes }: PieceRef): Promise<Uint8Array | undefined> {
  const content = await gunzipExactly(packed, bytes).catch(() => undefined);
  if (content === undefined) return undefined;
  return hex(await digest(content)) === hash ? content : undefined;
}

/** Returns undefined unless the output has exactly `bytes`. */
export async function gunzipExactly(packed: Uint8Array, bytes: number): Promise<Uint8Array<ArrayBuffer> | undefined> {
  const content = await gunzipAtMost(packed, bytes);
  return content?.length === bytes ? content : undefined;
}
