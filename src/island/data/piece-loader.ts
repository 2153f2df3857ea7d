import { DATA_PIECE_BYTES, MAX_PACKED_BYTES } from '../../protocol/delivery.ts';
import { digest, hex } from '../../protocol/hash.ts';
import { HelioError } from '../../util/errors.ts';
import type { DataPort } from './data-port.ts';

/** Pieces that are loaded before they are needed; those that are needed are asked for all at once. */
const MOST_AHEAD = 32;
/** Times that a piece may come wrong before somebody is told. */
const MAX_DAMAGED = 3;

export interface Wanted {
  readonly hash: string;
  /** What it has once it is unpacked. */
  readonly bytes: number;
}

/**
 * Pieces of delivered data, unpacked and checked: from memory, from what this island has kept, or from the
 * coordinator.
 */
export class PieceLoader {
  readonly #port: DataPort;
  readonly #memoryBytes: number;
  /** The one that was read last is last. */
  readonly #memory = new Map<string, Uint8Array>();
  #bytes = 0;
  readonly #underWay = new Map<string, Promise<void>>();
  #missing = new Map<string, Wanted>();

  constructor(port: DataPort, memoryBytes: number) {
    this.#port = port;
    this.#memoryBytes = memoryBytes;
  }

  /** A piece that is in memory; another is noted as missing. */
  get(wanted: Wanted): Uint8Array | undefined {
    const there = this.#memory.get(wanted.hash);
    if (there === undefined) {
      this.#missing.set(wanted.hash, wanted);
      return undefined;
    }
    this.#memory.delete(wanted.hash);
    this.#memory.set(wanted.hash, there);
    return there;
  }

  /** What `make` makes once all pieces that it reads are there: it is called until nothing is missing. */
  async made<T>(make: () => T): Promise<T> {
    for (;;) {
      const [result, missing] = this.#tried(make);
      if (missing.length === 0) {
        this.#trim();
        return result;
      }
      await Promise.all(missing.map((wanted) => this.#load(wanted)));
    }
  }

  /** Loads what `make` will read, in the background. @returns whether there is room for more of it */
  ahead(make: () => unknown): boolean {
    for (const wanted of this.#tried(make)[1]) {
      // Who needs it asks again, and is told what is wrong.
      this.#load(wanted).catch(() => {});
    }
    return this.#underWay.size < MOST_AHEAD && this.#bytes + this.#underWay.size * DATA_PIECE_BYTES < this.#memoryBytes;
  }

  #tried<T>(make: () => T): readonly [T, readonly Wanted[]] {
    this.#missing = new Map();
    const result = make();
    return [result, [...this.#missing.values()]];
  }

  #load(wanted: Wanted): Promise<void> {
    const before = this.#underWay.get(wanted.hash);
    if (before !== undefined) return before;
    const loading = this.#fetch(wanted).finally(() => this.#underWay.delete(wanted.hash));
    this.#underWay.set(wanted.hash, loading);
    return loading;
  }

  async #fetch(wanted: Wanted): Promise<void> {
    const { hash } = wanted;
    const kept = await this.#port.kept(hash);
    const known = kept === undefined ? undefined : await opened(kept, wanted);
    if (known !== undefined) return this.#keep(hash, known);
    for (let tries = 1; ; tries++) {
      const packed = await this.#port.ask(`pieces/${hash}`, MAX_PACKED_BYTES);
      const bytes = await opened(packed, wanted);
      if (bytes !== undefined) {
        await this.#port.keep(hash, packed);
        return this.#keep(hash, bytes);
      }
      if (tries === MAX_DAMAGED)
        throw new HelioError(
          'HELIO-4009',
          `Piece ${hash.slice(0, 12)}… of the run's data came ${tries} times with another content than its hash says.`,
          'Something between this machine and the host changes what it sends, or the host’s disk is damaged: tell the host. Then join again.',
        );
    }
  }

  #keep(hash: string, bytes: Uint8Array): void {
    if (!this.#memory.has(hash)) this.#bytes += bytes.length;
    this.#memory.set(hash, bytes);
  }

  /** Never while something is made: a batch may need more than there should be. */
  #trim(): void {
    for (const [hash, { length }] of this.#memory) {
      if (this.#bytes <= this.#memoryBytes) return;
      this.#memory.delete(hash);
      this.#bytes -= length;
    }
  }
}

/** What is in a piece; undefined where that is not what its hash says. */
async function opened(packed: Uint8Array, { hash, bytes }: Wanted): Promise<Uint8Array | undefined> {
  const content = await gunzipExactly(packed, bytes).catch(() => undefined);
  if (content === undefined) return undefined;
  return hex(await digest(content)) === hash ? content : undefined;
}

/** No more than was promised is unpacked, however much a few bytes could become. */
export async function gunzipExactly(packed: Uint8Array, bytes: number): Promise<Uint8Array<ArrayBuffer> | undefined> {
  const content = new Uint8Array(bytes);
  let at = 0;
  const stream = new Blob([packed as Uint8Array<ArrayBuffer>]).stream().pipeThrough(new DecompressionStream('gzip'));
  for await (const piece of stream as ReadableStream<Uint8Array>) {
    if (at + piece.length > bytes) return undefined;
    content.set(piece, at);
    at += piece.length;
  }
  return at === bytes ? content : undefined;
}
