/**
 * Flat float32 arrays that are in memory or, for large models, on disk (`float-files.ts`). Exchange state is read
 * about once per merge, so it need not stay in memory. Code that handles both kinds works piece by piece.
 *
 * A stored array counts its holders, and is deleted when the last one releases it. Code that creates or receives an
 * array holds it. A function that keeps an argument calls {@link retain}. For an array in memory both are no-ops.
 */
export type Floats = Float32Array | StoredFloats;

export interface StoredFloats {
  readonly length: number;
  /** The same data as little-endian bytes. `subarray` returns a copy. */
  readonly bytes: Bytes & { set(piece: Uint8Array, offset: number): void };
  /** Fills `target` with the elements from `offset` on. */
  readInto(target: Float32Array, offset: number): void;
  /** @throws HelioError HELIO-3002 if the disk is full */
  set(data: Float32Array, offset: number): void;
  /** A new array of zeros in the same place. */
  allocate(length: number): StoredFloats;
  retain(): void;
  release(): void;
}

export interface Bytes {
  readonly length: number;
  subarray(begin: number, end: number): Uint8Array;
}

/** The size from which a fragment's exchange state is kept on disk when memory is short. */
export const DEFAULT_SPILL_MB = 16;

/** Elements per piece: 1 MiB. */
export const PIECE_ELEMENTS = 2 ** 18;

export const isStored = (floats: Floats): floats is StoredFloats => !ArrayBuffer.isView(floats);

export function retain<F extends Floats>(floats: F): F {
  if (isStored(floats)) floats.retain();
  return floats;
}

export function release(floats: Floats | undefined): void {
  if (floats !== undefined && isStored(floats)) floats.release();
}

/** Makes `list` a holder of `floats`, and releases the array that it replaces. */
export function hold<F extends Floats>(list: F[], index: number, floats: F): void {
  const before = list[index];
  list[index] = retain(floats);
  release(before);
}

/** A new array of zeros, on disk if `like` is. */
export const zerosLike = <F extends Floats>(like: F, length = like.length): F =>
  (isStored(like) ? like.allocate(length) : new Float32Array(length)) as F;

/** Fills `target` with the elements from `offset` on. */
export function readInto(floats: Floats, target: Float32Array, offset: number): void {
  if (isStored(floats)) floats.readInto(target, offset);
  else target.set(floats.subarray(offset, offset + target.length));
}

/** Elements [begin, end) in memory: a view, or a copy of a stored array. */
export function loadFloats(floats: Floats, begin = 0, end = floats.length): Float32Array {
  if (!isStored(floats)) return end - begin === floats.length ? floats : floats.subarray(begin, end);
  const loaded = new Float32Array(end - begin);
  floats.readInto(loaded, begin);
  return loaded;
}

/** Visits an array in order. A piece is valid until `visit` returns. An array in memory is one piece. */
export function eachPieceOf(floats: Floats, visit: (piece: Float32Array, offset: number) => void): void {
  if (!isStored(floats)) return visit(floats, 0);
  const buffer = new Float32Array(Math.min(PIECE_ELEMENTS, floats.length));
  for (let offset = 0; offset < floats.length; offset += PIECE_ELEMENTS) {
    const piece = buffer.subarray(0, floats.length - offset);
    floats.readInto(piece, offset);
    visit(piece, offset);
  }
}

/** Changes an array in place, piece by piece. */
export function updatePieces(floats: Floats, change: (piece: Float32Array, offset: number) => void): void {
  eachPieceOf(floats, (piece, offset) => {
    change(piece, offset);
    if (isStored(floats)) floats.set(piece, offset);
  });
}

/** Creates an array like `like` and calls `fill` on it. If that fails, the array is released. */
export function filledLike<F extends Floats>(like: F, length: number, fill: (created: F) => void): F {
  const created = zerosLike(like, length);
  try {
    fill(created);
  } catch (error) {
    release(created);
    throw error;
  }
  return created;
}

/** The array as little-endian bytes, without copying it. */
export const floatBytes = (floats: Floats): Bytes =>
  isStored(floats) ? floats.bytes : new Uint8Array(floats.buffer, floats.byteOffset, floats.byteLength);

/** The buffer of an array in memory, for transfer to another thread. */
export const transferable = (floats: Floats): ArrayBuffer[] => (isStored(floats) ? [] : [floats.buffer as ArrayBuffer]);

/**
 * Frees an array's buffer now, which empties every view of it. The garbage collector may leave a model-sized buffer
 * allocated for several merges.
 */
export function freeNow({ buffer }: ArrayBufferView): void {
  if (buffer.byteLength > 0) (buffer as ArrayBuffer).transfer(0);
}

/**
 * {@link freeNow}, unless the array shares its buffer. Use it for the chunks of a large HTTP body: as garbage, every
 * 64 MB of them cause a full collection.
 */
export function freeIfUnshared(array: ArrayBufferView): void {
  if (array.byteLength === array.buffer.byteLength) freeNow(array);
}
