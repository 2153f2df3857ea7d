import { type Floats, loadFloats, PIECE_ELEMENTS, readInto } from '../../util/floats.ts';
import { elementsOf, type ParameterArrays } from './parameters.ts';

/** A float32 tensor that may be in memory, in a file, or computed on demand. */
export interface TensorSource {
  readonly shape: readonly number[];
  /** Reads elements [begin, end) in row-major order. The result may be a view; do not modify it. */
  read(begin: number, end: number): Float32Array;
  /** Fills `target` with the elements from `begin` on. Optional; it saves the allocation that `read` would make. */
  readInto?(target: Float32Array, begin: number): void;
  /** Raw bytes of a stored tensor that is not a float type. Such a tensor can only be copied. */
  readonly stored?: StoredBytes;
  /** Raw bytes of a tensor that its file holds in a 16-bit float type. */
  readonly half?: StoredBytes;
  /** Where the bytes of a tensor begin in its file. Absent for float64, which is converted when it is copied. */
  readonly place?: { readonly file: string; readonly begin: number };
}

export interface StoredBytes {
  /** Safetensors dtype name: I64, BOOL … */
  readonly type: string;
  readonly byteLength: number;
  read(begin: number, end: number): Uint8Array;
  /** Like {@link TensorSource.readInto}. The range must consist of whole elements, and `target` be aligned for them. */
  readInto?(target: Uint8Array, begin: number): void;
}

export const inMemory = (shape: readonly number[], data: Float32Array): TensorSource => ({
  shape,
  read: (begin, end) => data.subarray(begin, end),
});

/** The tensor that begins at `offset` of a flat array, which may be on disk. */
export const sourceWithin = (floats: Floats, offset: number, shape: readonly number[]): TensorSource => ({
  shape,
  read: (begin, end) => loadFloats(floats, offset + begin, offset + end),
  readInto: (target, begin) => readInto(floats, target, offset + begin),
});

/** Visits a tensor in pieces of 1 MiB. A piece is valid until `visit` returns, and must not be modified. */
export function eachPiece(source: TensorSource, visit: (piece: Float32Array, begin: number) => void): void {
  const read = pieceReader(source);
  const elements = elementsOf(source);
  for (let begin = 0; begin < elements; begin += PIECE_ELEMENTS)
    visit(read(begin, Math.min(elements, begin + PIECE_ELEMENTS)), begin);
}

/** Like `source.read`, but a result is valid only until the next call, which may reuse its buffer. */
export function pieceReader(source: TensorSource): TensorSource['read'] {
  let buffer = new Float32Array(0);
  return (begin, end) => {
    if (source.readInto === undefined) return source.read(begin, end);
    if (buffer.length < end - begin) buffer = new Float32Array(end - begin);
    const piece = buffer.subarray(0, end - begin);
    source.readInto(piece, begin);
    return piece;
  };
}

let spareBuffer: Float32Array | undefined;

/**
 * Lends `visit` the elements [begin, end), which it must neither modify nor keep. All sources share one buffer: each
 * 64 MB of new arrays cost a full garbage collection.
 */
export function withElements<T>(
  source: TensorSource,
  begin: number,
  end: number,
  visit: (values: Float32Array) => T,
): T {
  if (source.readInto === undefined) return visit(source.read(begin, end));
  const buffer =
    spareBuffer !== undefined && spareBuffer.length >= end - begin ? spareBuffer : new Float32Array(end - begin);
  // The source may be computed from others that are read in the same way.
  spareBuffer = undefined;
  const values = buffer.subarray(0, end - begin);
  source.readInto(values, begin);
  const result = visit(values);
  spareBuffer = buffer;
  return result;
}

/** Copies a whole tensor into `target`, which has its size. */
export function copyTensor(source: TensorSource, target: Float32Array): void {
  if (source.readInto !== undefined) source.readInto(target, 0);
  else eachPiece(source, (piece, begin) => target.set(piece, begin));
}

/** Makes a writer copy a 16-bit tensor unchanged, instead of widening it to float32. */
export const inStoredPrecision = (source: TensorSource): TensorSource =>
  source.half === undefined ? source : { ...source, stored: source.half };

/** Returns a factory of lazily computed tensors. They share a cache that holds only the last one read. */
export function lazySources(): (shape: readonly number[], make: () => Float32Array) => TensorSource {
  let made: { readonly by: () => Float32Array; readonly data: Float32Array } | undefined;
  return (shape, make) => ({
    shape,
    read(begin, end) {
      if (made?.by !== make) {
        // Release the previous tensor first, to limit peak memory.
        made = undefined;
        made = { by: make, data: make() };
      }
      return made.data.subarray(begin, end);
    },
  });
}

/** Sources as a map of arrays. Each `get` reads the tensor again, and nothing is cached. */
export class LazyArrays implements ParameterArrays {
  readonly sources: ReadonlyMap<string, TensorSource>;

  constructor(sources: ReadonlyMap<string, TensorSource>) {
    this.sources = sources;
  }

  get size(): number {
    return this.sources.size;
  }

  get(name: string): Float32Array | undefined {
    const source = this.sources.get(name);
    return source === undefined ? undefined : source.read(0, elementsOf(source));
  }

  has(name: string): boolean {
    return this.sources.has(name);
  }

  keys(): MapIterator<string> {
    return this.sources.keys();
  }

  *values(): Generator<Float32Array, undefined> {
    for (const name of this.keys()) yield this.get(name)!;
  }

  *entries(): Generator<[string, Float32Array], undefined> {
    for (const name of this.keys()) yield [name, this.get(name)!];
  }

  [Symbol.iterator](): Generator<[string, Float32Array], undefined> {
    return this.entries();
  }

  forEach(visit: (data: Float32Array, name: string, arrays: ParameterArrays) => void): void {
    for (const [name, data] of this) visit(data, name, this);
  }
}

/** A source for one array, with the given shape. A lazy array stays lazy. */
export function sourceOf(arrays: ParameterArrays, name: string, shape: readonly number[]): TensorSource {
  const source = arrays instanceof LazyArrays ? arrays.sources.get(name) : undefined;
  return source === undefined ? inMemory(shape, arrays.get(name)!) : { ...source, shape };
}

/** Sources for all arrays. Arrays without a known shape are one-dimensional. */
export const sourcesOf = (arrays: ParameterArrays): Iterable<readonly [string, TensorSource]> =>
  arrays instanceof LazyArrays
    ? arrays.sources
    : [...arrays].map(([name, data]) => [name, inMemory([data.length], data)] as const);

/** The arrays in memory. Lazy ones are read into one allocation, which saves garbage collections. */
export function loadedArrays(arrays: ParameterArrays): ParameterArrays {
  if (!(arrays instanceof LazyArrays)) return arrays;
  const all = new Float32Array([...arrays.sources.values()].reduce((sum, source) => sum + elementsOf(source), 0));
  let end = 0;
  return new Map(
    [...arrays.sources].map(([name, source]) => {
      end += elementsOf(source);
      const values = all.subarray(end - elementsOf(source), end);
      copyTensor(source, values);
      return [name, values];
    }),
  );
}

/** Merges two sets of arrays; `later` wins on equal names. */
export const joinArrays = (earlier: ParameterArrays, later: ParameterArrays): LazyArrays =>
  new LazyArrays(new Map([...sourcesOf(earlier), ...sourcesOf(later)]));
