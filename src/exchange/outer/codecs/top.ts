import type { NumberCodecName } from '../../protocol/codec-names.ts';
import {
  type Codec,
  type EncodedUpdate,
  finishSend,
  malformed,
  notFinite,
  type Update,
  type Visitor,
  valuesToEncode,
} from './codec.ts';
import { encodedBytes, encodeNumbers, readNumbers } from './numbers.ts';

/**
 * Top-k sparsification with error feedback, as in SparseLoCo (arXiv 2508.15706, section 3). From each group of 4,096
 * values, the largest in magnitude are sent in a dense codec, followed by their delta-encoded indices. The rest stays
 * in the residual.
 */

const GROUP = 4_096;

/** The k of top-k: how many of a group's `length` values are sent. */
const keptOf = (length: number, oneIn: number): number => Math.ceil(length / oneIn);

function keptInAll(elements: number, oneIn: number): number {
  const whole = Math.floor(elements / GROUP);
  return whole * keptOf(GROUP, oneIn) + keptOf(elements - whole * GROUP, oneIn);
}

export function topCodec(oneIn: number, numbers: NumberCodecName, elements: number): Codec {
  const kept = keptInAll(elements, oneIn);
  const front = encodedBytes(numbers, kept);
  return {
    name: `top-1/${oneIn}+${numbers}`,
    elements,
    leastBytes: front + kept,
    // An index gap is below 4,096, so its varint has at most two bytes.
    mostBytes: front + 2 * kept,
    memoryElements: 0,
    send: (update) => send(oneIn, numbers, kept, update),
    read: (payload, visit) => read(oneIn, numbers, elements, kept, payload, visit),
  };
}

function send(oneIn: number, numbers: NumberCodecName, kept: number, update: Update): EncodedUpdate {
  const wanted = valuesToEncode(update);
  const indices = new Uint32Array(kept);
  const values = new Float32Array(kept);
  const gaps = new Uint8Array(2 * kept);
  let [count, bytes] = [0, 0];
  for (let start = 0; start < wanted.length; start += GROUP) {
    const group = wanted.subarray(start, start + GROUP);
    let next = 0;
    for (const index of largest(group, keptOf(group.length, oneIn))) {
      const gap = index - next;
      if (gap >= 128) gaps[bytes++] = 128 | (gap & 127);
      gaps[bytes++] = gap >= 128 ? gap >> 7 : gap;
      next = index + 1;
      indices[count] = start + index;
      values[count++] = group[index]!;
    }
  }
  const front = encodeNumbers(numbers, values);
  const payload = new Uint8Array(front.length + bytes);
  payload.set(front);
  payload.set(gaps.subarray(0, bytes), front.length);
  const decoded = new Float32Array(wanted.length);
  readNumbers(numbers, kept, front, (chunk, offset) => {
    for (let i = 0; i < chunk.length; i++) decoded[indices[offset + i]!] = chunk[i]!;
  });
  return finishSend(update, wanted, decoded, payload, update.memory);
}

/** Indices of the `kept` largest magnitudes, ascending. Ties go to the lower index. */
function largest(group: Float32Array, kept: number): readonly number[] {
  const bits = new Uint32Array(group.length);
  const numbers = new Uint32Array(group.buffer, group.byteOffset, group.length);
  for (let i = 0; i < bits.length; i++) {
    // Non-negative floats sort like their bit patterns. Patterns from 0x7f800000 up are infinity and NaN.
    bits[i] = numbers[i]! & 0x7fffffff;
    if (bits[i]! >= 0x7f800000) throw notFinite();
  }
  const threshold = ranked(bits, kept);
  let ties = kept;
  for (let i = 0; i < bits.length; i++) if (bits[i]! > threshold) ties--;
  const indices: number[] = [];
  for (let i = 0; i < bits.length; i++) {
    if (bits[i]! > threshold || (bits[i] === threshold && ties-- > 0)) indices.push(i);
  }
  return indices;
}

/** A histogram bin is selected by the exponent and the top three mantissa bits. */
const BIN_SHIFT = 20;

/** Returns the `rank`-th largest value. A histogram pass means that only one bin is sorted. */
function ranked(bits: Uint32Array, rank: number): number {
  const bins = new Uint16Array(2 ** 31 / 2 ** BIN_SHIFT);
  for (let i = 0; i < bits.length; i++) bins[bits[i]! >>> BIN_SHIFT]!++;
  let bin = bins.length - 1;
  let above = 0;
  while (above + bins[bin]! < rank) above += bins[bin--]!;
  return bits.filter((x) => x >>> BIN_SHIFT === bin).sort()[bins[bin]! - (rank - above)]!;
}

function read(
  oneIn: number,
  numbers: NumberCodecName,
  elements: number,
  kept: number,
  payload: Uint8Array,
  visit: Visitor,
): void {
  const front = encodedBytes(numbers, kept);
  if (payload.length < front) throw malformed(`it has ${payload.length} bytes, but its values alone need ${front}`);
  const values = new Float32Array(kept);
  readNumbers(numbers, kept, payload.subarray(0, front), (chunk, offset) => values.set(chunk, offset));
  const group = new Float32Array(GROUP);
  let [at, count] = [front, 0];
  for (let start = 0; start < elements; start += GROUP) {
    const length = Math.min(GROUP, elements - start);
    group.fill(0);
    let index = -1;
    for (let k = keptOf(length, oneIn); k > 0; k--) {
      const first = payload[at++] ?? 0;
      const second = first >= 128 ? (payload[at++] ?? 0) : 0;
      if (second >= 128 || (first >= 128 && second === 0)) throw malformed('an index gap is not a valid varint');
      index += 1 + (first & 127) + (second << 7);
      if (index >= length) throw malformed('an index is outside its group');
      group[index] = values[count++]!;
    }
    visit(group.subarray(0, length), start);
  }
  if (at !== payload.length) throw malformed(`it has ${payload.length} bytes, but its indices end at byte ${at}`);
}
