import { elementsOf } from './parameters.ts';
import type { TensorSource } from './tensor-source.ts';

/** Maximum bytes per piece; a multiple of 4. */
const PIECE_BYTES = 2 ** 20;

/**
 * A virtual safetensors file: 8 bytes of header length (little-endian), a JSON header, then the raw tensors. Tensors
 * are float32, or copied unchanged in another type. Any byte range can be read on its own, so the file may be larger
 * than memory.
 */
export interface SafetensorsLayout {
  readonly length: number;
  /** Copies bytes [begin, end). */
  subarray(begin: number, end: number): Uint8Array<ArrayBuffer>;
  /** @param reusesBuffer saves an allocation for each piece, which is then valid only until the next one is read */
  pieces(reusesBuffer?: boolean): Iterable<Uint8Array>;
}

interface Segment {
  readonly begin: number;
  readonly end: number;
  /** Reads a byte range relative to the part's start. */
  read(begin: number, end: number): Uint8Array;
  /** The same for whole elements, into the start of `buffer` if the tensor allows it. */
  readUsing?(buffer: ArrayBuffer, begin: number, end: number): Uint8Array;
}

/** @param metadata the format allows only string values */
export function layOutSafetensors(
  tensors: ReadonlyMap<string, TensorSource>,
  metadata: Readonly<Record<string, string>> = { format: 'pt' },
): SafetensorsLayout {
  const places: [string, unknown][] = [['__metadata__', metadata]];
  const sources: { readonly source: TensorSource; readonly offset: number; readonly bytes: number }[] = [];
  let offset = 0;
  // Widest elements first, as in the reference writer: each tensor is then aligned.
  const width = (source: TensorSource): number =>
    source.stored === undefined ? 4 : source.stored.byteLength / Math.max(1, elementsOf(source));
  for (const [name, source] of [...tensors].sort(([, a], [, b]) => width(b) - width(a))) {
    const bytes = source.stored?.byteLength ?? 4 * elementsOf(source);
    places.push([
      name,
      { dtype: source.stored?.type ?? 'F32', shape: source.shape, data_offsets: [offset, offset + bytes] },
    ]);
    sources.push({ source, offset, bytes });
    offset += bytes;
  }
  const header = encodeHeader(Object.fromEntries(places));
  const body = sources.map(({ source, offset: at, bytes }): Segment => {
    const begin = header.length + at;
    return {
      begin,
      end: begin + bytes,
      read: (from, to) => bytesOf(source, from, to),
      readUsing: (buffer, from, to) => bytesInto(new Uint8Array(buffer, 0, to - from), source, from),
    };
  });
  const parts: readonly Segment[] = [{ begin: 0, end: header.length, read: header.subarray.bind(header) }, ...body];
  return {
    length: header.length + offset,
    subarray: (begin, end) => cut(parts, begin, Math.min(end, header.length + offset)),
    *pieces(reusesBuffer = false) {
      const buffer = reusesBuffer ? new ArrayBuffer(PIECE_BYTES) : undefined;
      for (const { begin, end, read, readUsing } of parts)
        for (let at = 0; at < end - begin; at += PIECE_BYTES) {
          const to = Math.min(end - begin, at + PIECE_BYTES);
          yield buffer && readUsing ? readUsing(buffer, at, to) : read(at, to);
        }
    },
  };
}

/** Padding with spaces keeps the tensors aligned to 8 bytes, as the reference writer does. */
function encodeHeader(header: Readonly<Record<string, unknown>>): Uint8Array {
  const json = new TextEncoder().encode(JSON.stringify(header));
  const bytes = new Uint8Array(8 + Math.ceil(json.length / 8) * 8).fill(0x20, 8);
  new DataView(bytes.buffer).setBigUint64(0, BigInt(bytes.length - 8), true);
  bytes.set(json, 8);
  return bytes;
}

/** Concatenates the bytes [begin, end) from the parts that overlap that range. */
function cut(parts: readonly Segment[], begin: number, end: number): Uint8Array<ArrayBuffer> {
  const bytes = new Uint8Array(Math.max(0, end - begin));
  for (let i = firstEndingAfter(parts, begin); i < parts.length && parts[i]!.begin < end; i++) {
    const part = parts[i]!;
    const [from, to] = [Math.max(begin, part.begin), Math.min(end, part.end)];
    if (from < to) bytes.set(part.read(from - part.begin, to - part.begin), from - begin);
  }
  return bytes;
}

function firstEndingAfter(parts: readonly Segment[], at: number): number {
  let [low, high] = [0, parts.length];
  while (low < high) {
    const middle = Math.floor((low + high) / 2);
    if (parts[middle]!.end > at) high = middle;
    else low = middle + 1;
  }
  return low;
}

/** Reads a byte range of a tensor, which need not be aligned to elements. */
function bytesOf(source: TensorSource, begin: number, end: number): Uint8Array {
  if (source.stored !== undefined) return source.stored.read(begin, end);
  const first = Math.floor(begin / 4);
  const data = source.read(first, Math.ceil(end / 4));
  return new Uint8Array(data.buffer, data.byteOffset, data.byteLength).subarray(begin - 4 * first, end - 4 * first);
}

/** @returns `target`, or other bytes of its length if the tensor cannot be read into an array */
function bytesInto(target: Uint8Array, source: TensorSource, begin: number): Uint8Array {
  if ((source.stored ?? source).readInto === undefined) return bytesOf(source, begin, begin + target.length);
  if (source.stored !== undefined) source.stored.readInto!(target, begin);
  else source.readInto!(new Float32Array(target.buffer, 0, target.length / 4), begin / 4);
  return target;
}
