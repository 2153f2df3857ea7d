/** An engine's record of each step, for verification. `python/src/heliotrope/engine/step_recorder.py` mirrors it. */
import { elementsOf, type ParameterSpec } from '../tensor/parameters.ts';

/** Indices are ascending, and refer to the trainable tensors concatenated in the order of `names`. */
export interface Recording {
  readonly names: readonly string[];
  readonly weightIndices: readonly number[];
  readonly gradientIndices: readonly number[];
}

/** The arithmetic of a step. */
export interface Numerics {
  readonly engine: 'embedded' | 'pytorch';
  readonly precision: 'float32' | 'tf32' | 'bfloat16' | 'float16';
  /** The quantization of the frozen base. */
  readonly base: 'none' | 'int8' | 'nf4';
}

export interface MicroBatchGradient {
  /** Rows of the step's batch; empty for all of them. */
  readonly rows: readonly number[];
  /** A sample of these rows' term in the gradient of the step's mean loss, before clipping. */
  readonly gradient: Float32Array;
}

export interface StepRecord {
  readonly numerics: Numerics;
  /** The trainable weights before the step: a copy, or the engine's host buffer that holds one, which the caller frees. */
  readonly weights: Float32Array | { readonly buffer: string; readonly length: number; readonly hash: string };
  readonly weightSample: Float32Array;
  readonly microBatches: readonly MicroBatchGradient[];
}

export const gather = (values: Float32Array, indices: readonly number[]): Float32Array =>
  Float32Array.from(indices, (index) => values[index]!);

/** Samples the gradient. @param read is called only for tensors with a sampled element */
export async function sampleGradient(
  { names, gradientIndices: indices }: Recording,
  specs: readonly ParameterSpec[],
  read: (name: string) => Promise<Float32Array>,
): Promise<Float32Array> {
  const sizes = new Map(specs.map((spec) => [spec.name, elementsOf(spec)]));
  const sample = new Float32Array(indices.length);
  let [next, begin] = [0, 0];
  for (const name of names) {
    const end = begin + sizes.get(name)!;
    let values: Float32Array | undefined;
    for (; next < indices.length && indices[next]! < end; next++) {
      values ??= await read(name);
      sample[next] = values[indices[next]! - begin]!;
    }
    begin = end;
  }
  return sample;
}
