/**
 * Content hashes of payloads: SHA-256 over the SHA-256 of each piece. Pieces can be hashed in parallel as they arrive
 * (WebCrypto, in Node and browsers), without holding the whole payload, and a relay can verify each piece.
 */

/** Size of every piece except the last of a payload. */
export const PIECE_BYTES = 1024 * 1024;

export const HASH_PATTERN = /^[0-9a-f]{64}$/;

export const digest = async (bytes: Uint8Array): Promise<Uint8Array<ArrayBuffer>> =>
  new Uint8Array(await crypto.subtle.digest('SHA-256', bytes as Uint8Array<ArrayBuffer>));

const HEX = Array.from({ length: 256 }, (_, byte) => byte.toString(16).padStart(2, '0'));
export const hex = (bytes: Uint8Array): string => {
  let text = '';
  for (const byte of bytes) text += HEX[byte]!;
  return text;
};

/** Bytes to hash, which may be read lazily. */
interface Hashable {
  subarray(begin: number, end: number): Uint8Array;
  /** The SHA-256 of a piece whose bytes were hashed on arrival, and not kept. */
  digestOf?(piece: number): Uint8Array | undefined;
}

/** Pieces of an earlier download that are read and hashed at once. */
const PREFIX_LANES = 4;

/** Hashes a payload incrementally. Each piece is copied synchronously, so the caller may reuse its buffer. */
export class PieceHasher {
  readonly #pieces: Promise<Uint8Array>[] = [];
  #open = 0;

  /** Number of pieces still being hashed. Each holds a copy in memory. */
  get open(): number {
    return this.#open;
  }

  /** @param piece exactly {@link PIECE_BYTES} long, except for the last piece */
  add(piece: Uint8Array): void {
    const hash = digest(piece);
    // A failure surfaces in `end()`.
    this.#open++;
    hash.then(
      () => this.#open--,
      () => this.#open--,
    );
    this.#pieces.push(hash);
  }

  /**
   * Adds the bytes before `end`, which is a piece boundary or the payload's end. They are read in the background, a few
   * pieces at a time, so they may exceed memory but must not change.
   */
  addPrefix(payload: Hashable, end: number): void {
    for (let at = 0; at < end; at += PIECE_BYTES) {
      const turn: Promise<unknown> = this.#pieces.at(-PREFIX_LANES) ?? Promise.resolve();
      const hash = turn.then(
        () => payload.digestOf?.(at / PIECE_BYTES) ?? digest(payload.subarray(at, Math.min(end, at + PIECE_BYTES))),
      );
      // A failure surfaces in `end()`.
      hash.catch(() => {});
      this.#pieces.push(hash);
    }
  }

  /** Resolves when all pieces so far are hashed. */
  async soFar(): Promise<void> {
    await this.#pieces.at(-1);
  }

  async end(): Promise<string> {
    const hashes = await Promise.all(this.#pieces);
    const joined = new Uint8Array(32 * hashes.length);
    for (const [i, hash] of hashes.entries()) joined.set(hash, 32 * i);
    return hex(await digest(joined));
  }
}

/** Limits memory use, because WebCrypto copies its input. */
const MAX_CONCURRENT_PIECES = 16;

/** The content hash of a payload, which may be read lazily. An empty payload has no pieces. */
export async function contentHash(payload: {
  readonly length: number;
  subarray(begin: number, end: number): Uint8Array;
}): Promise<string> {
  const hasher = new PieceHasher();
  for (let at = 0, count = 1; at < payload.length; at += PIECE_BYTES, count++) {
    hasher.add(payload.subarray(at, at + PIECE_BYTES));
    if (count % MAX_CONCURRENT_PIECES === 0) await hasher.soFar();
  }
  return hasher.end();
}
