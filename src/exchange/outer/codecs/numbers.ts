import { type Floats, readInto } from '../../../util/floats.ts';
import type { NumberCodecName } from '../../protocol/codec-names.ts';
import {
  BLOCK,
  type Codec,
  type EncodedUpdate,
  malformed,
  notFinite,
  type Outputs,
  outputArraysFor,
  type StreamedUpdate,
  type Visitor,
  wholeBlocks,
} from './codec.ts';
import { CHUNK, kernels, type Loops } from './kernels.ts';

/**
 * Dense codecs. f32, f16 and bf16 encode each value separately. int8, int4, e3m0, int2 and sign quantize blocks of 256
 * values with one scale each; an all-zero block decodes to zeros. A payload holds all scales, then all codes.
 */

interface NumberCoder {
  /** Encodes `wanted`, which has `elements` values zero-padded to `count`. Returns false if a value is not finite. */
  encode(count: number, elements: number): boolean;
  /** Decodes the codes just written by `encode` into `decoded`. */
  echo(count: number): void;
  /** Decodes received codes into `decoded`. */
  decode(count: number): void;
  /** Output buffer of `encode`, and input buffer of `decode`. */
  readonly written: Uint8Array;
  readonly expected: Uint8Array;
}

const bytesOf = (floats: Float32Array): Uint8Array =>
  new Uint8Array(floats.buffer, floats.byteOffset, floats.byteLength);

function coderOf(name: NumberCodecName): NumberCoder {
  const { loops, codes, wanted, decoded } = kernels();
  const compiled = (encode: Loops['encodeSign'], decode: Loops['decodeSign']): NumberCoder => ({
    encode: (count, elements) => encode(count, elements) !== 0,
    echo: decode,
    decode,
    written: codes,
    expected: codes,
  });
  switch (name) {
    case 'f32':
      return {
        encode: (count) => loops.finite(count, wanted.byteOffset) !== 0,
        echo: (count) => decoded.set(wanted.subarray(0, count)),
        decode: () => {},
        written: bytesOf(wanted),
        expected: bytesOf(decoded),
      };
    case 'f16': {
      const halves = new Float16Array(codes.buffer, codes.byteOffset, CHUNK);
      const bits = new Uint16Array(codes.buffer, codes.byteOffset, CHUNK);
      const decode = (count: number): void => decoded.set(halves.subarray(0, count));
      const encode = (count: number): boolean => {
        halves.set(wanted.subarray(0, count));
        for (let i = 0; i < count; i++) if ((bits[i]! & 0x7c00) === 0x7c00) return false;
        return true;
      };
      return { encode, echo: decode, decode, written: codes, expected: codes };
    }
    case 'bf16':
      return compiled(loops.encodeBf16, loops.decodeBf16);
    case 'int8':
      return compiled(loops.encodeInt8, loops.decodeInt8);
    case 'int4':
      return compiled(loops.encodeInt4, loops.decodeInt4);
    case 'e3m0':
      return compiled(loops.encodeE3m0, loops.decodeE3m0);
    case 'int2':
      return compiled(loops.encodeInt2, loops.decodeInt2);
    case 'sign':
      return compiled(loops.encodeSign, loops.decodeSign);
  }
}

const BITS = { f32: 32, f16: 16, bf16: 16, int8: 8, int4: 4, e3m0: 4, int2: 2, sign: 1 } as const;
const SCALED = {
  f32: false,
  f16: false,
  bf16: false,
  int8: true,
  int4: true,
  e3m0: true,
  int2: true,
  sign: true,
} as const;

/** Size in bytes of the leading scales, and of the whole payload. */
function sizesOf(name: NumberCodecName, elements: number): { readonly front: number; readonly all: number } {
  const front = SCALED[name] ? (4 * wholeBlocks(elements)) / BLOCK : 0;
  return { front, all: front + Math.ceil((elements * BITS[name]) / 8) };
}

export const encodedBytes = (name: NumberCodecName, elements: number): number => sizesOf(name, elements).all;

/** Encodes values directly, without a base or residual. @throws HelioError HELIO-2002 if one is not finite */
export function encodeNumbers(name: NumberCodecName, values: Floats): Uint8Array<ArrayBuffer> {
  const payload = new Uint8Array(encodedBytes(name, values.length));
  encodeInto(name, values, payload);
  return payload;
}

/** Like {@link encodeNumbers}, into an existing buffer of {@link encodedBytes} bytes. */
export function encodeInto(name: NumberCodecName, values: Floats, payload: Uint8Array): void {
  const { wanted } = kernels();
  const write = chunkWriter(name, values.length, payload);
  for (let offset = 0; offset < values.length; offset += CHUNK) {
    const count = Math.min(CHUNK, values.length - offset);
    load(wanted, values, offset, count);
    write(offset, count);
  }
}

/** Decodes a payload one chunk at a time. @throws HelioError HELIO-4004 if its size is wrong */
export function readNumbers(name: NumberCodecName, elements: number, payload: Uint8Array, visit: Visitor): void {
  const read = chunkReader(name, elements, payload);
  for (let offset = 0; offset < elements; offset += CHUNK)
    visit(read(offset, Math.min(elements, offset + CHUNK)), offset);
}

/**
 * Returns a function that decodes at most {@link CHUNK} elements, from a block boundary on, into `kernels().decoded`.
 *
 * @throws HelioError HELIO-4004 if the payload's size is wrong
 */
export function chunkReader(
  name: NumberCodecName,
  elements: number,
  payload: Uint8Array,
): (begin: number, end: number) => Float32Array {
  const { front, all } = sizesOf(name, elements);
  if (payload.length !== all)
    throw malformed(`it has ${payload.length} bytes, but ${elements} elements in ${name} need ${all}`);
  const { decoded, scales } = kernels();
  const coder = coderOf(name);
  return (begin, end) => {
    const count = end - begin;
    const blocks = wholeBlocks(count);
    if (SCALED[name]) scales.set(payload.subarray((4 * begin) / BLOCK, (4 * (begin + blocks)) / BLOCK));
    const start = front + (begin * BITS[name]) / 8;
    coder.expected.set(payload.subarray(start, start + Math.ceil((count * BITS[name]) / 8)));
    coder.decode(blocks);
    return decoded.subarray(0, count);
  };
}

/** Below this squared norm, every decoded value is far from overflowing float32. */
const MAX_SURE_SQUARES = 1e60;

/**
 * The squared norm of a payload from its codes, several times faster than by decoding them. The two differ by the
 * rounding of the decoded values to float32.
 *
 * @returns undefined unless the payload is whole int4 blocks of finite values
 */
export function squaresOfCodes(name: string, elements: number, payload: Uint8Array): number | undefined {
  const { front, all } = sizesOf('int4', elements);
  if (name !== 'int4' || elements % BLOCK !== 0 || payload.length !== all) return undefined;
  const { loops, codes, scales } = kernels();
  let squares = 0;
  for (let begin = 0; begin < elements; begin += CHUNK) {
    const end = Math.min(elements, begin + CHUNK);
    scales.set(payload.subarray((4 * begin) / BLOCK, (4 * end) / BLOCK));
    codes.set(payload.subarray(front + begin / 2, front + end / 2));
    squares += loops.squaresInt4(end - begin);
  }
  return squares < MAX_SURE_SQUARES ? squares : undefined;
}

/** The encoding of elements [begin, end) alone, cut from a payload. Both are block boundaries or the payload's end. */
export function cutNumbers(
  name: NumberCodecName,
  elements: number,
  payload: Uint8Array,
  begin: number,
  end: number,
): Uint8Array<ArrayBuffer> {
  const { front } = sizesOf(name, elements);
  const part = sizesOf(name, end - begin);
  const cut = new Uint8Array(part.all);
  const scales = (front === 0 ? 0 : 4 * begin) / BLOCK;
  cut.set(payload.subarray(scales, scales + part.front));
  const codes = front + (begin * BITS[name]) / 8;
  cut.set(payload.subarray(codes, codes + part.all - part.front), part.front);
  return cut;
}

/** The inverse of {@link cutNumbers}: writes the encoding of elements [begin, end) into the payload of all. */
export function pasteNumbers(
  name: NumberCodecName,
  elements: number,
  payload: Uint8Array,
  begin: number,
  end: number,
  cut: Uint8Array,
): void {
  const { front } = sizesOf(name, elements);
  const part = sizesOf(name, end - begin);
  payload.set(cut.subarray(0, part.front), (front === 0 ? 0 : 4 * begin) / BLOCK);
  payload.set(cut.subarray(part.front), front + (begin * BITS[name]) / 8);
}

export function numberCodec(name: NumberCodecName, elements: number): Codec {
  const bytes = encodedBytes(name, elements);
  return {
    name,
    elements,
    leastBytes: bytes,
    mostBytes: bytes,
    memoryElements: 0,
    send(update) {
      const into = outputArraysFor(update);
      return { payload: sendNumbers(name, update, into), ...into, memory: update.memory };
    },
    stream: (update, into) => sendNumbers(name, update, into),
    read: (payload, visit) => readNumbers(name, elements, payload, visit),
  };
}

function sendNumbers(name: NumberCodecName, update: StreamedUpdate, into: Outputs): EncodedUpdate['payload'] {
  const { length } = update.parameters;
  const payload = new Uint8Array(encodedBytes(name, length));
  updateWriter(name, length, payload)(update, into, 0);
  return payload;
}

/**
 * Returns a function that encodes the part of an update that starts at the block boundary `begin`; its arrays hold only
 * that part. It computes the difference, the codes and the residual in one pass, while each chunk is in the CPU cache.
 */
export function updateWriter(
  name: NumberCodecName,
  elements: number,
  payload: Uint8Array,
): (part: Omit<StreamedUpdate, 'memory'>, into: Outputs, begin: number) => void {
  const { loops, ...chunk } = kernels();
  const { echo } = coderOf(name);
  const settle = (count: number, sign: number): void => {
    if (name === 'int4') return loops.settleInt4(count, sign);
    echo(count);
    loops.settle(count, sign);
  };
  const write = chunkWriter(name, elements, payload);
  return ({ parameters, base, residual, sign }, into, begin) => {
    for (let offset = 0; offset < parameters.length; offset += CHUNK) {
      const count = Math.min(CHUNK, parameters.length - offset);
      load(chunk.wanted, parameters, offset, count);
      load(chunk.base, base, offset, count);
      load(chunk.residual, residual, offset, count);
      loops.prepare(wholeBlocks(count), sign);
      write(begin + offset, count);
      if (into.arrives === undefined && into.residual === undefined) continue;
      settle(wholeBlocks(count), sign);
      into.arrives?.set(chunk.base.subarray(0, count), offset);
      into.residual?.set(chunk.residual.subarray(0, count), offset);
    }
  };
}

/** Returns a function that encodes `wanted`, zero-padded to whole blocks, as the `count` elements from `begin` on. */
function chunkWriter(
  name: NumberCodecName,
  elements: number,
  payload: Uint8Array,
): (begin: number, count: number) => void {
  const { front } = sizesOf(name, elements);
  const coder = coderOf(name);
  const { scales } = kernels();
  return (begin, count) => {
    const blocks = wholeBlocks(count);
    if (!coder.encode(blocks, count)) throw notFinite();
    if (SCALED[name]) payload.set(scales.subarray(0, (4 * blocks) / BLOCK), (4 * begin) / BLOCK);
    const start = front + (begin * BITS[name]) / 8;
    const bytes = Math.ceil((count * BITS[name]) / 8);
    payload.set(coder.written.subarray(0, bytes), start);
    // Clear the padding bits of the last byte, so that equal values give equal payloads.
    const bits = (count * BITS[name]) % 8;
    if (bits > 0) payload[start + bytes - 1]! &= 2 ** bits - 1;
  };
}

/** Copies a slice into kernel memory and zero-pads it to whole blocks. */
function load(into: Float32Array, from: Floats, offset: number, count: number): void {
  readInto(from, into.subarray(0, count), offset);
  into.fill(0, count, wholeBlocks(count));
}
