import { createHash } from 'node:crypto';

/** Immutable blobs addressed by SHA-256: checkpoint tensors and merged pseudo-gradients. */
export interface BlobStore {
  /** Resolves once the blob is durable. The caller may then free `bytes`. */
  put(hash: string, bytes: Uint8Array): Promise<void>;
  /**
   * Like `put`, for a blob that is too large to hold in memory.
   *
   * @param size the total size; pieces may have any length
   * @throws HelioError HELIO-3001 if the hash or size does not match; nothing is stored then
   */
  putPieces(hash: string, size: number, pieces: Pieces): Promise<void>;
  /** @throws HelioError HELIO-3001 when it is missing or damaged */
  get(hash: string): Promise<Uint8Array>;
  /** Streams pieces of at most {@link PIECE_BYTES}. Trust them only after the last, when the hash is checked. */
  getPieces(hash: string): AsyncIterable<Uint8Array>;
  delete(hash: string): Promise<void>;
  list(): Promise<readonly string[]>;
  /** Removes partial writes left by killed processes. */
  tidy(): Promise<void>;
  /** @throws HelioError within a few seconds if the store is unavailable */
  ping(): Promise<void>;
  /** Set if other machines can reach the store without this process. */
  readonly transfers?: DirectTransfers;
}

/**
 * URLs with which an island moves one object without credentials. The holder of an upload's URL can overwrite the
 * upload until the URL expires, so an upload is not a blob: read it once, check its hash, and `put` those bytes.
 */
export interface DirectTransfers {
  /** A URL for GET requests of one blob. */
  downloadUrl(hash: string, validS: number): Promise<string>;
  /**
   * A URL for a PUT request with exactly this `Content-Length`. It needs no other header.
   *
   * @param name at most 200 letters, digits, dots, dashes and underscores
   */
  uploadUrl(name: string, bytes: number, validS: number): Promise<string>;
  /** @returns undefined if the upload is missing or has another size */
  readUpload(name: string, bytes: number): Promise<Uint8Array<ArrayBuffer> | undefined>;
  deleteUpload(name: string): Promise<void>;
  /** Deletes the uploads that nobody claimed. @param olderThanMs 0 deletes all of them */
  deleteUploads(olderThanMs: number): Promise<void>;
}

export type Pieces = AsyncIterable<Uint8Array> | Iterable<Uint8Array>;

/** Maximum bytes of a streamed blob held in memory at once. */
export const PIECE_BYTES = 2 ** 24;

export function hashOf(bytes: Uint8Array): string {
  const hash = createHash('sha256');
  // `hash.update` accepts less than 2 GiB per call.
  for (let at = 0; at < bytes.length; at += UPDATE_BYTES) hash.update(bytes.subarray(at, at + UPDATE_BYTES));
  return hash.digest('hex');
}
const UPDATE_BYTES = 2 ** 30;

/** A blob's name. */
export const BLOB_NAME = /^[0-9a-f]{64}$/;
