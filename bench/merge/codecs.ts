import { decodeAll } from '../../src/exchange/outer/codecs/codec.ts';
import { codecFor } from '../../src/exchange/outer/codecs/index.ts';
import { encodedBytes, encodeInto, readNumbers } from '../../src/exchange/outer/codecs/numbers.ts';
import type { Fragment } from '../../src/exchange/outer/fragments/fragments.ts';
import { type CodecName, NUMBER_CODECS, type NumberCodecName } from '../../src/exchange/protocol/codec-names.ts';
import { type Figure, median, publish } from '../common/figures.ts';
import type { BenchOptions } from '../common/sections.ts';

/** Codec throughput in float32 bytes per second, relative to a memory copy. These are the target ratios. */

const TARGETS: Readonly<Partial<Record<NumberCodecName, number>>> = {
  f32: 0.5,
  bf16: 0.5,
  int8: 0.5,
  e3m0: 0.25,
  int4: 0.25,
};
const elements = 32 * 2 ** 20;
const fragment: Fragment = {
  index: 0,
  elements,
  tensors: Array.from({ length: elements / 2 ** 20 }, (_, i) => ({
    name: `w${i}`,
    elements: 2 ** 20,
    rows: 2 ** 10,
    role: 'other' as const,
  })),
};
const COMPOUND: readonly CodecName[] = ['top-1/64+int4', 'low-rank-8+int4'];

export async function codecs({ short, json }: BenchOptions): Promise<boolean> {
  const startedAt = new Date();
  const rounds = short ? 5 : 9;
  const numbers = measuredNumbers();
  const copy = new Float32Array(elements);
  const figures: Figure[] = [];
  for (const name of NUMBER_CODECS) {
    const payload = new Uint8Array(encodedBytes(name, elements));
    const times = timeInterleaved(rounds, {
      copy: () => copy.set(numbers),
      encode: () => encodeInto(name, numbers, payload),
      decode: () => readNumbers(name, elements, payload, (chunk, offset) => copy.set(chunk, offset)),
    });
    const share = TARGETS[name] ?? null;
    for (const way of ['encode', 'decode'] as const) {
      const ratio = gigabytes(times[way]) / gigabytes(times.copy);
      figures.push({
        id: `codecs.${name}.${way}.ratio-to-copy`,
        value: ratio,
        unit: '×',
        target: share === null ? null : `≥ ${share} ×`,
        met: share === null ? null : ratio >= share,
        note: `${gigabytes(times[way]).toFixed(1)} GB/s vs. ${gigabytes(times.copy).toFixed(1)} GB/s`,
      });
    }
  }
  for (const name of ['int4', ...COMPOUND] as const) {
    const rates = sendAndRead(name, numbers, short || name.startsWith('low') ? 3 : 5);
    for (const way of ['send', 'read'] as const) {
      const note =
        way === 'send' ? `including subtraction and error feedback; ${rates.bits.toFixed(2)} bits per value` : '';
      figures.push({
        id: `codecs.${name}.${way}`,
        value: rates[way],
        unit: 'GB/s',
        target: null,
        met: null,
        note,
      });
    }
  }
  publish('codecs', startedAt, figures, json);
  return true;
}

/** Values of uniform scale, like the pseudo-gradient of one tensor. python/bench/codecs.py uses the same values. */
export const measuredNumbers = (): Float32Array =>
  Float32Array.from({ length: elements }, (_, i) => Math.sin(i * 12.9898) * 0.01);

/**
 * A codec's encode throughput (including subtraction and error feedback) and decode throughput in GB/s, and its bits
 * per value.
 */
export function sendAndRead(name: CodecName, numbers: Float32Array, rounds: number) {
  const codec = codecFor(name, fragment);
  const memory = new Float32Array(codec.memoryElements);
  const [base, residual, sum] = [numbers.map((x) => 0.9 * x), new Float32Array(elements), new Float32Array(elements)];
  const update = { parameters: numbers, base, residual, sign: -1, memory } as const;
  const { payload } = codec.send(update);
  const times = timeInterleaved(rounds, {
    send: () => codec.send(update),
    read: () => sum.set(decodeAll(codec, payload)),
  });
  return { send: gigabytes(times.send), read: gigabytes(times.read), bits: (8 * payload.length) / elements };
}

const gigabytes = (seconds: readonly number[]): number => (4 * elements) / median(seconds) / 1e9;

/** Thread CPU seconds of each task. Tasks are interleaved so that background load affects all equally. */
function timeInterleaved<K extends string>(rounds: number, work: Readonly<Record<K, () => void>>): Record<K, number[]> {
  const names = Object.keys(work) as K[];
  const seconds = Object.fromEntries(names.map((name) => [name, [] as number[]])) as Record<K, number[]>;
  for (let round = -1; round < rounds; round++) {
    for (const name of names) {
      const before = process.threadCpuUsage();
      work[name]();
      const { user, system } = process.threadCpuUsage(before);
      // The first round is a warm-up.
      if (round >= 0) seconds[name].push((user + system) / 1e6);
    }
  }
  return seconds;
}
