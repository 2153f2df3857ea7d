import { HelioError } from '../../util/errors.ts';
import { bfloat16ToFloat32, float16ToFloat32 } from './half.ts';
import { elementsOf } from './parameters.ts';
import type { TensorSource } from './tensor-source.ts';

/** Reads safetensors from any byte source. `safetensors-layout.ts` writes them; `safetensors-file.ts` adds files. */

/** A file with a validated header. Tensors are read on demand. */
export interface Safetensors {
  readonly metadata: Readonly<Record<string, string>>;
  readonly shapes: ReadonlyMap<string, readonly number[]>;
  /** Safetensors dtype names: F32, BF16, U8 … */
  readonly types: ReadonlyMap<string, string>;
  /** Float tensors are read as float32. Others, such as unused masks, are listed, but reading them throws. */
  readonly tensors: ReadonlyMap<string, TensorSource>;
  read(name: string): Float32Array;
  close(): void;
}

/** The format's own limit on the header. */
const MAX_HEADER_BYTES = 100_000_000;

/** Elements converted to float32 at a time. */
const WIDEN_ELEMENTS = 2 ** 18;

const BYTES: ReadonlyMap<unknown, number> = new Map([
  ...['F64', 'I64', 'U64', 'C64'].map((type) => [type, 8] as const),
  ...['F32', 'I32', 'U32'].map((type) => [type, 4] as const),
  ...['F16', 'BF16', 'I16', 'U16'].map((type) => [type, 2] as const),
  ...['BOOL', 'U8', 'I8', 'F8_E4M3', 'F8_E5M2', 'F8_E8M0'].map((type) => [type, 1] as const),
]);
export const FLOAT_TYPES: readonly string[] = ['F32', 'F16', 'BF16', 'F64'];

/** Opens an in-memory file, named `source` in messages. Reads return copies. Throws HELIO-3001 if it is damaged. */
export const readSafetensors = (file: Uint8Array, source: string): Safetensors =>
  openBytes(
    { length: file.length, read: (begin, end) => new Uint8Array(file.subarray(begin, end)), close: () => {} },
    source,
  );

export interface ByteSource {
  readonly length: number;
  /** Returns a copy. */
  read(begin: number, end: number): Uint8Array<ArrayBuffer>;
  /** Fills `target` with the bytes from `begin` on. Optional; it saves an allocation. */
  readInto?(target: Uint8Array, begin: number): void;
  close(): void;
}

interface Entry {
  readonly dtype: string;
  readonly shape: readonly number[];
  readonly begin: number;
  readonly end: number;
}

export interface Header {
  readonly metadata: Safetensors['metadata'];
  readonly entries: ReadonlyMap<string, Entry>;
}

/** Reads the header and checks it against the length of the file named `source`. Throws HELIO-3001 if it is damaged. */
export function headerOf(bytes: ByteSource, source: string): Header {
  if (bytes.length < 8) throw damaged(source, `it has ${bytes.length} bytes, too few for a header`);
  const headerBytes = Number(new DataView(bytes.read(0, 8).buffer).getBigUint64(0, true));
  if (headerBytes > MAX_HEADER_BYTES || 8 + headerBytes > bytes.length) {
    throw damaged(source, `its header says ${headerBytes} bytes and the file has ${bytes.length}`);
  }
  return readHeader(bytes.read(8, 8 + headerBytes), 8 + headerBytes, bytes.length, source);
}

export function openBytes(bytes: ByteSource, source: string, header: Header = headerOf(bytes, source)): Safetensors {
  const { metadata, entries } = header;
  const tensors = new Map([...entries].map(([name, entry]) => [name, tensorAt(bytes, entry, name, source)]));
  return {
    metadata,
    types: new Map([...entries].map(([name, { dtype }]) => [name, dtype])),
    shapes: new Map([...entries].map(([name, { shape }]) => [name, shape])),
    tensors,
    read(name) {
      const tensor = tensors.get(name)!;
      return tensor.read(0, elementsOf(tensor));
    },
    close: () => bytes.close(),
  };
}

function tensorAt(bytes: ByteSource, { dtype, shape, begin, end }: Entry, name: string, source: string): TensorSource {
  const copy = (from: number, to: number): Uint8Array => bytes.read(begin + from, begin + to);
  const copyInto = bytes.readInto && {
    readInto: (target: Uint8Array, from: number) => bytes.readInto!(target, begin + from),
  };
  const stored = { type: dtype, byteLength: end - begin, read: copy, ...copyInto };
  const place = { file: source, begin };
  if (!FLOAT_TYPES.includes(dtype)) {
    const read = (): never => {
      throw damaged(source, `tensor ${name} has type ${dtype}, but only ${FLOAT_TYPES.join(', ')} are supported`);
    };
    return { shape, read, stored, place };
  }
  if (dtype === 'F32') {
    const read: TensorSource['read'] = (from, to) =>
      new Float32Array(bytes.read(begin + 4 * from, begin + 4 * to).buffer);
    if (copyInto === undefined) return { shape, place, read };
    const readInto = ({ buffer, byteOffset, byteLength }: Float32Array, from: number): void =>
      copyInto.readInto(new Uint8Array(buffer, byteOffset, byteLength), 4 * from);
    return { shape, place, read, readInto };
  }
  const [width, widen] = OTHER_FLOATS[dtype as keyof typeof OTHER_FLOATS];
  const readInto = (target: Float32Array, from: number): void => {
    for (let at = 0; at < target.length; at += WIDEN_ELEMENTS) {
      const wide = target.subarray(at, at + WIDEN_ELEMENTS);
      const start = begin + width * (from + at);
      // Most large models are bfloat16, so they are widened in place.
      if (dtype === 'BF16' && bytes.readInto !== undefined) {
        const half = wide.byteOffset + 2 * wide.length;
        bytes.readInto(new Uint8Array(wide.buffer, half, 2 * wide.length), start);
        bfloat16ToFloat32(new Uint16Array(wide.buffer, half, wide.length), wide);
      } else wide.set(widen(bytes.read(start, start + width * wide.length).buffer));
    }
  };
  return {
    shape,
    ...(width === 2 ? { half: stored, place } : {}),
    readInto,
    read(from, to) {
      const wide = new Float32Array(to - from);
      readInto(wide, from);
      return wide;
    },
  };
}

/** Element size and decoder of each float dtype other than F32. */
const OTHER_FLOATS = {
  F16: [2, (buffer: ArrayBuffer) => float16ToFloat32(new Uint16Array(buffer))],
  BF16: [2, (buffer: ArrayBuffer) => bfloat16ToFloat32(new Uint16Array(buffer))],
  F64: [8, (buffer: ArrayBuffer) => new Float64Array(buffer)],
} as const;

function readHeader(json: Uint8Array, body: number, fileBytes: number, source: string) {
  let header: Record<string, unknown>;
  try {
    header = JSON.parse(new TextDecoder('utf-8', { fatal: true }).decode(json));
    if (typeof header !== 'object' || header === null) throw new TypeError('no object');
  } catch {
    throw damaged(source, 'its header is not JSON');
  }
  const { __metadata__: metadata = {}, ...rest } = header;
  if (!isTexts(metadata)) throw damaged(source, 'its metadata values are not strings');
  const entries = new Map<string, Entry>();
  for (const [name, entry] of Object.entries(rest)) {
    const { dtype, shape, data_offsets: offsets } = (entry ?? {}) as Readonly<Record<string, unknown>>;
    const width = BYTES.get(dtype);
    if (width === undefined)
      throw damaged(
        source,
        `tensor ${name} has type ${String(dtype)}, but only ${FLOAT_TYPES.join(', ')} are supported`,
      );
    if (!isSizes(shape) || !isSizes(offsets) || offsets.length !== 2)
      throw damaged(source, `tensor ${name} has no valid shape or data_offsets`);
    const [begin, end] = [body + offsets[0]!, body + offsets[1]!];
    const count = shape.reduce((product, d) => product * d, 1);
    if (end - begin !== width * count)
      throw damaged(source, `tensor ${name} of shape [${shape.join(', ')}] has ${end - begin} bytes`);
    if (end > fileBytes) throw damaged(source, `tensor ${name} ends at byte ${end} of ${fileBytes}`);
    entries.set(name, { dtype: String(dtype), shape, begin, end });
  }
  const inOrder = [...entries].toSorted(([, a], [, b]) => a.begin - b.begin);
  const overlap = inOrder.find(([, entry], i) => i > 0 && entry.begin < inOrder[i - 1]![1].end);
  if (overlap !== undefined) throw damaged(source, `tensor ${overlap[0]} overlaps another`);
  return { metadata, entries };
}

export const damaged = (source: string, detail: string): HelioError =>
  new HelioError(
    'HELIO-3001',
    `${source} is not a valid safetensors file: ${detail}.`,
    'Use an earlier checkpoint, or copy the file again.',
  );

const isTexts = (x: unknown): x is Readonly<Record<string, string>> =>
  typeof x === 'object' && x !== null && Object.values(x).every((text) => typeof text === 'string');

const isSizes = (x: unknown): x is readonly number[] =>
  Array.isArray(x) && x.length <= 16 && x.every((d) => Number.isSafeInteger(d) && d >= 0);
