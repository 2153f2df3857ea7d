import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { type Writing, writeFileAtomic, writeNow } from '../../util/files.ts';
import { countParameters, elementsOf, type ParameterArrays, type ParameterSpec } from '../tensor/parameters.ts';
import { FLOAT_TYPES } from '../tensor/safetensors.ts';
import { inStoredPrecision, LazyArrays, sourceOf, type TensorSource } from '../tensor/tensor-source.ts';
import { hasOwnHead, readTextModel, storedConfig, storedTensors } from './checkpoint-layout.ts';
import { underStoredNames } from './classifier-files.ts';
import { readConfig } from './config-file.ts';
import { type ConfigReader, unusableModel } from './config-reader.ts';
import { dequantizationNotices, dequantized } from './dequantize.ts';
import {
  huggingFaceConfigOf,
  isClassifier,
  isLanguage,
  loraOf,
  type ModelConfig,
  needsPyTorch,
  parametersOf,
  readModelConfig,
  type TokenIds,
} from './model.ts';
import { requireModelFolder } from './model-folder.ts';
import { OpenedArrays, type Origin, originOf } from './origin.ts';
import { openAsOne, SHARD_BYTES, type Sharding, weightFiles, writingShards } from './shards.ts';
import { HEAD } from './transformers.ts';

export interface SavedModel {
  readonly model: ModelConfig;
  readonly parameters: ParameterArrays;
  /** The origin of the base, if `parameters` were trained from it. */
  readonly origin?: Origin;
}

export interface OpenedModel extends SavedModel {
  readonly parameters: LazyArrays;
  /** Tensors and settings of the folder that have no effect. */
  readonly notices?: readonly string[];
  close(): void;
}

type Tensors = ReadonlyMap<string, TensorSource>;

/** PyTorch's names of the safetensors types. */
const DTYPES: ReadonlyMap<string, string> = new Map([
  ['F32', 'float32'],
  ['BF16', 'bfloat16'],
  ['F16', 'float16'],
]);

const json = (value: unknown): string => `${JSON.stringify(value, null, 2)}\n`;

/**
 * Writes `config.json` and `model.safetensors`, or shards with an index above `shardBytes`. Each file is streamed and
 * replaced atomically. For a LoRA model, only the base weights are written. A `transformers` model is saved in the
 * layout of its base, so a multimodal checkpoint stays whole.
 *
 * @param tokenIds a language model's BOS and EOS ids
 */
export function saveWeights(
  folder: string,
  saved: SavedModel,
  tokenIds: TokenIds | undefined = undefined,
  shardBytes: number = SHARD_BYTES,
): void {
  writeNow(savingWeights(folder, saved, tokenIds, { bytes: shardBytes }));
}

/** The steps of {@link saveWeights}. */
export function* savingWeights(
  folder: string,
  saved: SavedModel,
  tokenIds: TokenIds | undefined,
  sharding: Sharding = { bytes: SHARD_BYTES },
): Writing {
  const { model, parameters, origin = originOf(parameters) } = saved;
  const tensors = savedTensors(saved);
  const dtype = dtypeOf(saved, tensors);
  if (needsPyTorch(model) && origin.layout !== undefined) {
    writeFileAtomic(path.join(folder, 'config.json'), storedConfig(origin.layout, model, dtype));
  } else if (origin.classifierConfig !== undefined) {
    writeFileAtomic(path.join(folder, 'config.json'), json({ ...origin.classifierConfig, dtype }));
  } else {
    const type = dtype === 'float32' ? {} : { torch_dtype: dtype };
    writeFileAtomic(path.join(folder, 'config.json'), json({ ...huggingFaceConfigOf(model, tokenIds), ...type }));
  }
  for (const [name, bytes] of origin.companions ?? []) writeFileAtomic(path.join(folder, name), bytes);
  yield* writingShards(folder, tensors, sharding);
}

/**
 * Whether a model's 16-bit tensors stay 16-bit when it is saved, with or without a merged adapter. Float32 loses none
 * of a small update, so it is used as long as the model then fits in one shard.
 */
export const keepsHalf = (model: ModelConfig): boolean =>
  4 * countParameters(parametersOf(withoutLora(model))) > SHARD_BYTES;

/** The tensors that {@link saveWeights} writes, each in its saved type. */
export function savedTensors({ model, parameters, origin = originOf(parameters) }: SavedModel): Tensors {
  if (needsPyTorch(model) && origin.layout !== undefined) return storedTensors(origin.layout, model, parameters);
  const inSavedType = keepsHalf(model) ? inStoredPrecision : (source: TensorSource) => source;
  const specs = parametersOf(withoutLora(model));
  const tensors = new Map(specs.map(({ name, shape }) => [name, inSavedType(sourceOf(parameters, name, shape))]));
  return isClassifier(model) ? underStoredNames(model, tensors, origin) : tensors;
}

/** The type in which `transformers` should load the model: that of most of its weights. */
function dtypeOf({ model }: SavedModel, tensors: Tensors): string {
  if (!keepsHalf(model)) return 'float32';
  const elementsIn = (type: string): number =>
    [...tensors.values()].reduce(
      (sum, each) => sum + ((each.stored?.type ?? 'F32') === type ? elementsOf(each) : 0),
      0,
    );
  return [...DTYPES].toSorted(([a], [b]) => elementsIn(b) - elementsIn(a))[0]![1];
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
  const config = readConfig(configFile);
  const model = readModelConfig(config);
  const { tensors, close } = openAsOne(weightFiles(folder));
  try {
    const stored = dequantized(tensors, config, folder);
    const ignored = [...ignoredSettings(folder, config, model), ...dequantizationNotices(config)];
    if (needsPyTorch(model)) {
      const { model: text, sources, layout, notices } = readTextModel(folder, config, model, stored);
      const parameters = new OpenedArrays(sources, { layout, companions: readCompanions(folder) });
      return { model: text, parameters, notices: [...ignored, ...notices], close };
    }
    const sources = collect(folder, parametersOf(model), stored);
    const [embedding] = sources.values();
    if (!isLanguage(model) || sources.has(HEAD) || !hasOwnHead(stored.get(HEAD), embedding!, configFile))
      return { model, parameters: new LazyArrays(sources), notices: ignored, close };
    const untied = { ...model, tied: false };
    const parameters = new LazyArrays(collect(folder, parametersOf(untied), stored));
    return { model: untied, parameters, notices: [...ignored, OWN_HEAD], close };
  } catch (error) {
    close();
    throw error;
  }
}

/** Files that `AutoProcessor` and llama.cpp's converter need beside the tokenizer. */
const COMPANIONS = [
  'preprocessor_config.json',
  'processor_config.json',
  'video_preprocessor_config.json',
  'tokenizer.model',
];

const readCompanions = (folder: string): ReadonlyMap<string, Uint8Array> =>
  new Map(
    COMPANIONS.filter((name) => existsSync(path.join(folder, name))).map((name) => [
      name,
      readFileSync(path.join(folder, name)),
    ]),
  );

function ignoredSettings(folder: string, config: ConfigReader, model: ModelConfig): readonly string[] {
  const notices: string[] = [];
  const rope = 'ropeScaling' in model ? model.ropeScaling : undefined;
  if (rope?.kind === 'yarn' && rope.ignoredFactor !== undefined)
    notices.push("attn_factor in the model's config.json has no effect, as in transformers.");
  if (config.json.auto_map)
    notices.push(
      `auto_map in the model's config.json names custom code, which is never run. The standard ${config.modelType} model is used.`,
    );
  if (existsSync(path.join(folder, 'adapter_config.json')))
    notices.push(
      "The model's folder also holds an adapter, which is not applied. To apply it, move it to a folder of its own.",
    );
  return notices;
}

const OWN_HEAD = `The model's config.json ties ${HEAD} to the embedding, but their stored values differ. Both are used, as in transformers.`;

/** Stored tensors to ignore: buffers in old checkpoints, and the copy of a tied embedding. */
const IGNORED_TENSORS = /(^|\.)(attn\.(masked_)?bias|rotary_emb\.inv_freq)$|^lm_head\.weight$/;

function collect(folder: string, specs: readonly ParameterSpec[], tensors: Tensors): Tensors {
  // Older checkpoints omit the model prefix, such as `transformer.`.
  const [prefix] = specs[0]!.name.split('.');
  const plain = specs.every(({ name }) => tensors.has(name)) ? '' : `${prefix}.`;
  const stored = (name: string): string =>
    !tensors.has(name) && name.startsWith(plain) ? name.slice(plain.length) : name;
  const wrong: string[] = [];
  const parameters = new Map<string, TensorSource>();
  for (const { name, shape } of specs) {
    const found = tensors.get(stored(name));
    if (found === undefined) wrong.push(`${name} is missing`);
    else if (found.shape.join() !== shape.join())
      wrong.push(`${name} is [${found.shape.join(', ')}], and config.json says [${shape.join(', ')}]`);
    else if (found.stored !== undefined)
      wrong.push(`${name} is of type ${found.stored.type}, but only ${FLOAT_TYPES.join(', ')} are supported`);
    else parameters.set(name, found);
  }
  const expected = new Set(specs.map(({ name }) => stored(name)));
  for (const name of tensors.keys())
    if (!expected.has(name) && !IGNORED_TENSORS.test(name)) wrong.push(`${name} is unexpected`);
  if (wrong.length > 0) throw unusableModel(folder, summary(wrong));
  return parameters;
}

const summary = (list: readonly string[]): string =>
  list.slice(0, 12).join('; ') + (list.length > 12 ? `; and ${list.length - 12} more` : '');

export function withoutLora(model: ModelConfig): ModelConfig {
  if (!('lora' in model) || loraOf(model) === undefined) return model;
  const { lora: _, ...base } = model;
  return base;
}
