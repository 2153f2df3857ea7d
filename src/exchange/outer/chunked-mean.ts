import type { NumberCodecName } from '../protocol/codec-names.ts';
import type { Sample } from './agreement.ts';
import { wholeBlocks } from './codecs/codec.ts';
import { kernels } from './codecs/kernels.ts';
import { chunkReader } from './codecs/numbers.ts';

/** Returns the elements [begin, end) of Δ, which are valid until the next call. */
export type DeltaReader = (begin: number, end: number) => Float32Array;

export interface ScaledUpdate {
  readonly codec: NumberCodecName;
  readonly payload: Uint8Array;
  /** See `scalesOf`. */
  readonly scale: number;
  /** Receives a sample of Δₘ. */
  readonly sample?: Sample | undefined;
}

/**
 * The plain mean of `pseudoGradient`, bit for bit, one kernel chunk at a time. Each chunk stays in kernel memory, where
 * the outer step reads it, so Δ never leaves the CPU cache.
 */
export function chunkedMean(elements: number, updates: readonly ScaledUpdate[]): DeltaReader {
  const { loops, sum } = kernels();
  const readers = updates.map(({ codec, payload }) => chunkReader(codec, elements, payload));
  return (begin, end) => {
    const count = wholeBlocks(end - begin);
    sum.fill(0, 0, count);
    for (const [m, { scale, sample }] of updates.entries()) {
      const chunk = readers[m]!(begin, end);
      sample?.take(chunk, begin);
      loops.accumulate(count, scale);
    }
    return sum.subarray(0, end - begin);
  };
}
