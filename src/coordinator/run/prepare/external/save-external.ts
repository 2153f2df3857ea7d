import path from 'node:path';
import { shapeOf } from '../../../../exchange/outer/fragments/fragments.ts';
import { SHARD_BYTES, writingShards } from '../../../../ml/models/shards.ts';
import type { ParameterArrays } from '../../../../ml/tensor/parameters.ts';
import { writeSafetensors } from '../../../../ml/tensor/safetensors-file.ts';
import { sourceOf, type TensorSource } from '../../../../ml/tensor/tensor-source.ts';
import { type Writing, writeFileAtomic } from '../../../../util/files.ts';
import type { PreparedRun } from '../prepare-run.ts';
import { savedFrom } from './described-model.ts';
import type { ExternalRun } from './prepare-external.ts';

/** The steps of {@link saveExternal}. */
export function* savingExternal(
  folder: string,
  { fragments, beside, kept = new Map(), described }: PreparedRun & Partial<ExternalRun>,
  parameters: ParameterArrays,
): Writing {
  const exchanged = new Map(
    fragments
      .flatMap((fragment) => fragment.tensors)
      .map((tensor) => [tensor.name, sourceOf(parameters, tensor.name, shapeOf(tensor))] as const),
  );
  const saved = sorted([...kept, ...(described === undefined ? exchanged : savedFrom(described, exchanged))]);
  const isAdapter = described?.format === 'peft';
  if (isAdapter) writeSafetensors(path.join(folder, 'adapter_model.safetensors'), saved);
  yield* writingShards(folder, isAdapter ? sorted([...exchanged]) : saved, { bytes: SHARD_BYTES });
  for (const [name, bytes] of beside ?? [])
    writeFileAtomic(path.join(folder, name), name === 'config.json' ? inFloat32(bytes) : bytes);
}

const sorted = (tensors: readonly (readonly [string, TensorSource])[]): ReadonlyMap<string, TensorSource> =>
  new Map(tensors.toSorted(([a], [b]) => (a < b ? -1 : 1)));

/** Sets the dtype in config.json to float32, or `from_pretrained` would round. Latin-1 preserves all other bytes. */
const inFloat32 = (config: Uint8Array): Uint8Array =>
  Buffer.from(
    Buffer.from(config)
      .toString('latin1')
      .replaceAll(/("(?:torch_)?dtype"\s*:\s*")b?float16"/g, '$1float32"'),
    'latin1',
  );
