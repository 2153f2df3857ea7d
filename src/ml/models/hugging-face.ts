import path from 'node:path';
import { writeFileAtomic } from '../../util/files.ts';
import type { ParameterArrays, ParameterSpec } from '../tensor/parameters.ts';
import { FLOAT_TYPES, type Safetensors } from '../tensor/safetensors.ts';
import { openSafetensors } from '../tensor/safetensors-file.ts';
import { LazyArrays, sourceOf, type TensorSource } from '../tensor/tensor-source.ts';
import { configReader, unusableModel } from './config-reader.ts';
import {
  huggingFaceConfigOf,
  isLanguage,
  type LanguageConfig,
  loraOf,
  type ModelConfig,
  parametersOf,
  readModelConfig,
  type TokenIds,
} from './model.ts';
import { requireModelFolder } from './model-folder.ts';
import { readText, SHARD_BYTES, weightFiles, writeShards } from './shards.ts';

export interface SavedModel {
  readonly model: ModelConfig;
  readonly parameters: ParameterArrays;
}

export interface OpenedModel extends SavedModel {
  readonly parameters: LazyArrays;
  close(): void;
}

const json = (value: unknown): string => `${JSON.stringify(value, null, 2)}\n`;

/**
 * Writes `config.json` and `model.safetensors`, or shards with an index above `shardBytes`. Each file is streamed and
 * replaced atomically. For a LoRA model, only the base weights are written.
 *
 * @param tokenIds a language model's BOS and EOS ids
 */
export function saveWeights(
  folder: string,
  { model, parameters }: SavedModel,
  tokenIds: TokenIds | undefined = undefined,
  shardBytes: number = SHARD_BYTES,
): void {
  const specs = parametersOf(withoutLora(model));
  writeFileAtomic(path.join(folder, 'config.json'), json(huggingFaceConfigOf(model, tokenIds)));
  writeShards(folder, new Map(specs.map(({ name, shape }) => [name, sourceOf(parameters, name, shape)])), shardBytes);
}

/**
 * Loads a folder written by {@link saveWeights} or `transformers`, sharded or not.
 *
 * @throws HelioError HELIO-3001 if a file is missing or damaged, the architecture is unsupported, or tensors are
 * missing, unexpected or of the wrong shape
 */
export function loadWeights(folder: string): SavedModel {
  const { model, parameters, close } = openWeights(folder);
  try {
    return { model, parameters: new Map(parameters) };
  } finally {
    close();
  }
}

/** Like {@link loadWeights}, but reads each tensor on demand. The files stay open until `close`. */
export function openWeights(folder: string): OpenedModel {
  requireModelFolder(folder);
  const configFile = path.join(folder, 'config.json');
  const model = readModelConfig(configReader(readText(configFile), configFile));
  const opened: Safetensors[] = [];
  const close = (): void => {
    for (const file of opened) file.close();
  };
  try {
    for (const file of weightFiles(folder)) opened.push(openSafetensors(file));
    return { model, parameters: new LazyArrays(collect(folder, parametersOf(model), opened)), close };
  } catch (error) {
    close();
    throw error;
  }
}

/** Stored tensors to ignore: buffers in old checkpoints, and the copy of a tied embedding. */
const IGNORED_TENSORS = /(^|\.)(attn\.(masked_)?bias|rotary_emb\.inv_freq)$|^lm_head\.weight$/;

function collect(
  folder: string,
  specs: readonly ParameterSpec[],
  files: readonly Safetensors[],
): ReadonlyMap<string, TensorSource> {
  const holders = new Map(files.flatMap((file) => [...file.shapes.keys()].map((name) => [name, file] as const)));
  // Older checkpoints omit the model prefix, such as `transformer.`.
  const [prefix] = specs[0]!.name.split('.');
  const plain = specs.every(({ name }) => holders.has(name)) ? '' : `${prefix}.`;
  const stored = (name: string): string =>
    !holders.has(name) && name.startsWith(plain) ? name.slice(plain.length) : name;
  const wrong: string[] = [];
  const parameters = new Map<string, TensorSource>();
  for (const { name, shape } of specs) {
    const holder = holders.get(stored(name));
    const found = holder?.shapes.get(stored(name));
    if (holder === undefined || found === undefined) wrong.push(`${name} is missing`);
    else if (found.join() !== shape.join())
      wrong.push(`${name} is [${found.join(', ')}], and config.json says [${shape.join(', ')}]`);
    else if (!FLOAT_TYPES.includes(holder.types.get(stored(name))!))
      wrong.push(
        `${name} is of type ${holder.types.get(stored(name))}, but only ${FLOAT_TYPES.join(', ')} are supported`,
      );
    else parameters.set(name, holder.tensors.get(stored(name))!);
  }
  const expected = new Set(specs.map(({ name }) => stored(name)));
  for (const name of holders.keys())
    if (!expected.has(name) && !IGNORED_TENSORS.test(name)) wrong.push(`${name} is unexpected`);
  if (wrong.length > 0) throw unusableModel(folder, summary(wrong));
  return parameters;
}

const summary = (list: readonly string[]): string =>
  list.slice(0, 12).join('; ') + (list.length > 12 ? `; and ${list.length - 12} more` : '');

export function withoutLora(model: ModelConfig): ModelConfig {
  if (!isLanguage(model) || loraOf(model) === undefined) return model;
  const { lora: _, ...base } = model;
  return base as LanguageConfig;
}
