import { readSafetensors } from '../../src/ml/tensor/safetensors.ts';
import { layOutSafetensors } from '../../src/ml/tensor/safetensors-layout.ts';
import { inMemory } from '../../src/ml/tensor/tensor-source.ts';

/** An in-memory tensor. */
export interface StoredTensor {
  readonly shape: readonly number[];
  readonly data: Float32Array;
}

/** Encodes tensors into one array. */
export function encodeSafetensors(
  tensors: ReadonlyMap<string, StoredTensor>,
  metadata?: Readonly<Record<string, string>>,
): Uint8Array {
  const layout = layOutSafetensors(
    new Map([...tensors].map(([name, { shape, data }]) => [name, inMemory(shape, data)])),
    metadata,
  );
  return layout.subarray(0, layout.length);
}

/**
 * Decodes all tensors of an in-memory file.
 *
 * @throws HelioError as {@link readSafetensors}
 */
export function decodeSafetensors(
  file: Uint8Array,
  source: string,
): { tensors: ReadonlyMap<string, StoredTensor>; metadata: Readonly<Record<string, string>> } {
  const opened = readSafetensors(file, source);
  const tensors = new Map([...opened.shapes].map(([name, shape]) => [name, { shape, data: opened.read(name) }]));
  return { tensors, metadata: opened.metadata };
}
