import { createHash } from 'node:crypto';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { crc32 } from 'node:zlib';
import type { BaseQuantization } from '../../../ml/pytorch/engine-choice.ts';
import { bfloat16ToFloat32, float16ToFloat32 } from '../../../ml/tensor/half.ts';
import { elementsOf } from '../../../ml/tensor/parameters.ts';
import { quantizeRows, type RowFormat, rowSizes } from '../../../ml/tensor/quantized-rows.ts';
import { openBytes, type Safetensors } from '../../../ml/tensor/safetensors.ts';
import { openSafetensors } from '../../../ml/tensor/safetensors-file.ts';
import { layOutSafetensors } from '../../../ml/tensor/safetensors-layout.ts';
import { inStoredPrecision, type TensorSource } from '../../../ml/tensor/tensor-source.ts';
import { orUndefined } from '../../../util/attempt.ts';

/**
 * The file of a quantized base, which `models/base_file.py` reads. It is safetensors: a quantized tensor NAME has its
 * codes, NAME:scales has its scales, and other tensors are copied. The metadata has the format, the content hash of
 * the original, and a CRC-32 of each tensor and of the layout, because that hash cannot be computed from this file.
 */

const READ_BYTES = 2 ** 23;
const WIDEN: Readonly<Record<string, (buffer: ArrayBuffer) => Float32Array>> = {
  F32: (buffer) => new Float32Array(buffer),
  F16: (buffer) => float16ToFloat32(new Uint16Array(buffer)),
  BF16: (buffer) => bfloat16ToFloat32(new Uint16Array(buffer)),
};

/** The file's name in the cache. @param hash of the original */
export const quantizedName = (hash: string, { format, tensors }: BaseQuantization): string =>
  createHash('sha256')
    .update(JSON.stringify(['heliotrope quantized base 1', hash, format, Object.entries(tensors).toSorted()]))
    .digest('hex');

/** A tensor of the quantized file, which is written from its start to its end. */
interface Output {
  readonly begin: number;
  bytes: number;
  checksum: number;
}

/** A tensor of the original. */
interface Input {
  readonly begin: number;
  readonly end: number;
  /** It is converted in multiples of this many bytes: a row, if it is quantized. */
  readonly unitBytes: number;
  readonly outputs: readonly Output[];
  /** The bytes for each output. */
  convert(units: Uint8Array): readonly Uint8Array[];
}

export interface QuantizerProgress {
  /** Bytes of the original that were added. */
  readonly position: number;
  /** The last of them, which are an incomplete row, in base64. */
  readonly rest: string;
  /** The bytes written to each tensor, and their CRC-32. */
  readonly outputs: readonly (readonly [number, number])[];
}

const bytesIn = ({ buffer, byteOffset, byteLength }: ArrayBufferView): Uint8Array =>
  new Uint8Array(buffer, byteOffset, byteLength);

const sizeOf = (tensor: TensorSource): number => inStoredPrecision(tensor).stored?.byteLength ?? 4 * elementsOf(tensor);

const unread = (): never => {
  throw new Error('only the layout of this tensor is known');
};
const placeholder = (type: string, shape: readonly number[], byteLength: number): TensorSource => ({
  shape,
  read: unread,
  stored: { type, byteLength, read: unread },
});

/** The length of a safetensors header with its prefix, given the file's first eight bytes. */
export const headerLengthOf = (start: Uint8Array): number =>
  8 + Number(new DataView(start.buffer, start.byteOffset, 8).getBigUint64(0, true));

const layoutOf = (header: Uint8Array, length: number): Safetensors =>
  openBytes(
    { length, read: (begin, end) => new Uint8Array(header.subarray(begin, end)), close() {} },
    'the base model',
  );

const checksumText = (checksums: readonly number[]): string =>
  checksums.map((each) => each.toString(16).padStart(8, '0')).join('');

/** Covers what decides how the bytes are read: the format, and each tensor's name, type and shape. */
const layoutChecksum = (format: string | undefined, tensors: ReadonlyMap<string, TensorSource>): string => {
  const rows = [...tensors].map(([name, each]) => [name, inStoredPrecision(each).stored?.type ?? 'F32', each.shape]);
  return checksumText([crc32(JSON.stringify([format, rows.map(String).sort()]))]);
};

/** Converts the bytes of a base, in order, into writes to the quantized file. It holds at most one row. */
export class BaseQuantizer {
  /** The size of the quantized file, in bytes. */
  readonly length: number;
  readonly #format: RowFormat;
  readonly #tensors = new Map<string, TensorSource>();
  readonly #outputs: readonly Output[];
  readonly #inputs: readonly Input[];
  #position: number;
  #rest: Uint8Array = new Uint8Array(0);

  /**
   * @param header the original's bytes before its first tensor
   * @throws HelioError HELIO-3001 if the header is malformed
   */
  constructor(header: Uint8Array, originalBytes: number, { format, tensors: formats }: BaseQuantization) {
    const { tensors, types } = layoutOf(header, originalBytes);
    const wanted = new Map(Object.entries(formats));
    const formatOf = (name: string, { shape }: TensorSource): RowFormat | undefined =>
      Object.hasOwn(WIDEN, types.get(name)!) && shape.length >= 2 && !shape.includes(0) ? wanted.get(name) : undefined;
    for (const [name, tensor] of tensors) this.#declare(name, types.get(name)!, tensor, formatOf(name, tensor));
    this.#format = format;
    this.#position = header.length;
    const layout = this.#layout('0'.repeat(64), Array<number>(this.#tensors.size).fill(0));
    const placed = [...layoutOf(layout.header, layout.length).tensors];
    const outputs = new Map(placed.map(([name, { place }]) => [name, { begin: place!.begin, bytes: 0, checksum: 0 }]));
    this.length = layout.length;
    this.#outputs = [...outputs.values()];
    this.#inputs = [...tensors]
      .map(([name, tensor]): Input => {
        const [own, columns, { begin }] = [formatOf(name, tensor), tensor.shape.at(-1)!, tensor.place!];
        const span = { begin, end: begin + sizeOf(tensor) };
        if (own === undefined) return { ...span, unitBytes: 1, outputs: [outputs.get(name)!], convert: (b) => [b] };
        return {
          ...span,
          unitBytes: (columns * sizeOf(tensor)) / elementsOf(tensor),
          outputs: [outputs.get(name)!, outputs.get(`${name}:scales`)!],
          convert(rows) {
            const { codes, scales } = quantizeRows(own, WIDEN[types.get(name)!]!(new Uint8Array(rows).buffer), columns);
            return [bytesIn(codes), bytesIn(scales)];
          },
        };
      })
      .toSorted((a, b) => a.begin - b.begin);
  }

  #declare(name: string, type: string, tensor: TensorSource, format: RowFormat | undefined): void {
    if (format === undefined) return void this.#tensors.set(name, placeholder(type, tensor.shape, sizeOf(tensor)));
    const [shape, { codes, scales }] = [tensor.shape.slice(0, -1), rowSizes(format, tensor.shape.at(-1)!)];
    const rows = elementsOf({ shape });
    this.#tensors.set(name, placeholder(format === 'int8' ? 'I8' : 'U8', [...shape, codes], rows * codes));
    this.#tensors.set(`${name}:scales`, placeholder('F32', [...shape, scales], 4 * rows * scales));
  }

  #layout(original: string, checksums: readonly number[]): { readonly header: Uint8Array; readonly length: number } {
    const sums = { checksums: checksumText(checksums), layout: layoutChecksum(this.#format, this.#tensors) };
    const metadata = { format: 'pt', quantization: this.#format, original, ...sums };
    const file = layOutSafetensors(this.#tensors, metadata);
    return { header: file.subarray(0, headerLengthOf(file.subarray(0, 8))), length: file.length };
  }

  /** Bytes of the quantized file that are still to be written. */
  get missingBytes(): number {
    return this.#outputs.reduce((missing, { bytes }) => missing - bytes, this.length);
  }

  /** The header of the complete file. Until it is written, no reader accepts the file. */
  header(originalHash: string): Uint8Array {
    return this.#layout(
      originalHash,
      this.#outputs.map(({ checksum }) => checksum),
    ).header;
  }

  /** Takes the next bytes of the original. If `write` throws, the quantizer cannot be used further. */
  add(bytes: Uint8Array, write: (bytes: Uint8Array, offset: number) => void): void {
    const data = this.#rest.length === 0 ? bytes : Buffer.concat([this.#rest, bytes]);
    const [first, last] = [this.#position - this.#rest.length, this.#position + bytes.length];
    [this.#position, this.#rest] = [last, new Uint8Array(0)];
    for (const { begin, end, unitBytes, outputs, convert } of this.#inputs) {
      if (end <= first || begin >= last) continue;
      const own = data.subarray(Math.max(0, begin - first), end - first);
      const whole = own.length - (own.length % unitBytes);
      if (whole < own.length) this.#rest = new Uint8Array(own.subarray(whole));
      if (whole === 0) continue;
      for (const [i, part] of convert(own.subarray(0, whole)).entries()) {
        const output = outputs[i]!;
        write(part, output.begin + output.bytes);
        output.bytes += part.length;
        output.checksum = crc32(part, output.checksum);
      }
    }
  }

  get progress(): QuantizerProgress {
    return {
      position: this.#position,
      rest: Buffer.from(this.#rest).toString('base64'),
      outputs: this.#outputs.map(({ bytes, checksum }) => [bytes, checksum]),
    };
  }

  /** Continues a file that an earlier process began. @returns false if the file differs from `progress` */
  async restore(
    { position, rest, outputs }: QuantizerProgress,
    read: ReadBytes,
    signal: AbortSignal,
  ): Promise<boolean> {
    if (outputs.length !== this.#outputs.length) return false;
    for (const [i, output] of this.#outputs.entries()) {
      [output.bytes, output.checksum] = outputs[i]!;
      const written: ReadBytes = (from, to) => read(output.begin + from, output.begin + to);
      if ((await checksumOf(written, output.bytes, signal)) !== output.checksum) return false;
    }
    [this.#position, this.#rest] = [position, Buffer.from(rest, 'base64')];
    return true;
  }
}

type ReadBytes = (begin: number, end: number) => Uint8Array;

/** @returns undefined if the bytes cannot be read */
async function checksumOf(read: ReadBytes, bytes: number, signal: AbortSignal): Promise<number | undefined> {
  let checksum = 0;
  for (let at = 0; at < bytes; at += READ_BYTES) {
    const piece = orUndefined(() => read(at, Math.min(bytes, at + READ_BYTES)));
    if (piece === undefined) return undefined;
    checksum = crc32(piece, checksum);
    await nextTurn(undefined, { signal });
  }
  return checksum;
}

/** Whether a file is the complete and undamaged result of quantizing the base with this hash. It reads the whole file. */
export async function isQuantizedFrom(file: string, hash: string, signal: AbortSignal): Promise<boolean> {
  const opened = orUndefined(() => openSafetensors(file));
  try {
    if (opened?.metadata.original !== hash) return false;
    if (opened.metadata.layout !== layoutChecksum(opened.metadata.quantization, opened.tensors)) return false;
    const checksums: number[] = [];
    for (const tensor of opened.tensors.values()) {
      const read: ReadBytes =
        inStoredPrecision(tensor).stored?.read ?? ((begin, end) => bytesIn(tensor.read(begin / 4, end / 4)));
      checksums.push((await checksumOf(read, sizeOf(tensor), signal)) ?? Number.NaN);
    }
    return checksumText(checksums) === opened.metadata.checksums;
  } finally {
    opened?.close();
  }
}
