import type { Numerics, Recording, StepRecord } from '../training/step-record.ts';
import type { Frame } from './frames.ts';

let buffers = 0;

/** A name for the host buffer of a step's weights. Buffers outlive a suspended engine, so no engine repeats a name. */
export const newWeightsBuffer = (): string => `step ${buffers++}`;

/** Reads the record of python/src/heliotrope/engine/step_recorder.py. */
export function readStepRecord(
  { weightIndices, gradientIndices }: Recording,
  header: Frame['header'],
  samples: Float32Array,
  weights: { readonly buffer: string; readonly length: number },
): StepRecord {
  const { numerics, hash, rows } = header.record as { numerics: Numerics; hash: string; rows: number[][] };
  const startOf = (index: number): number => weightIndices.length + index * gradientIndices.length;
  return {
    numerics,
    weights: { ...weights, hash },
    weightSample: samples.slice(0, startOf(0)),
    microBatches: rows.map((own, i) => ({ rows: own, gradient: samples.slice(startOf(i), startOf(i + 1)) })),
  };
}
