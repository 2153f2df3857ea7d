import { HelioError } from '../../util/errors.ts';
import type { ParameterSpec, Role } from '../tensor/parameters.ts';
import { type ConfigReader, objectReader, unusableModel } from './config-reader.ts';
import { MAX_MODEL_HEADS, MAX_MODEL_LAYERS, MAX_MODEL_VOCABULARY, MAX_MODEL_WIDTH } from './decoder.ts';
import type { LanguageFamily, LanguageSizes } from './family.ts';
import { KNOWN_MODEL_TYPES } from './known-model-types.ts';
import { MODEL_TYPES, type ModelType } from './model-types.ts';
import { renamed } from './stored-names.ts';
import { blockOf, expandShapes, type TensorShapes } from './tensor-shapes.ts';
import { type JsonObject, textConfigOf } from './text-config.ts';

/**
 * A model that only the PyTorch engine computes, with `transformers`. This side knows its tensors, not its forward
 * pass. Names and shapes are those of the text model's `state_dict()`, without a tied head.
 */
export interface TransformersConfig extends LanguageSizes {
  readonly architecture: 'transformers';
  /** The text model's `model_type`. */
  readonly modelType: string;
  readonly textConfig: JsonObject;
  /** Undefined if only config.json was read. A size that the file omits is then 0. */
  readonly tensors: TensorShapes | undefined;
  readonly tied: boolean;
  /** The setting that keeps a model of an embedded family off the embedded engine. */
  readonly unsupported?: string;
}

export const modelTypeOf = ({ modelType }: TransformersConfig): ModelType => MODEL_TYPES.get(modelType)!;

export const typeTitleOf = ({ modelType }: TransformersConfig): string => KNOWN_MODEL_TYPES.get(modelType) ?? modelType;

export const embeddingOf = ({ embedding = 'model.embed_tokens.weight' }: ModelType): string => embedding;

/** Matches the token embedding of any model type. */
export const TOKEN_EMBEDDING = new RegExp(
  `\\.(${[...new Set([...MODEL_TYPES.values()].map((type) => embeddingOf(type).split('.').at(-2)))].join('|')})\\.weight$`,
);
export const HEAD = 'lm_head.weight';

/** Assumed for a model without position embeddings, such as Mamba or BLOOM. */
const UNLIMITED_POSITIONS = 2 ** 17;

/** A parameter's name in the model of `transformers`, and thereby in PEFT. A few types have another name for the head. */
export const libraryName = (model: TransformersConfig, name: string): string =>
  name.replace(/^lm_head(?=\.|$)/, modelTypeOf(model).head ?? 'lm_head');

/** The parameter that a name in a checkpoint or an adapter stands for, apart from fusions and a wrapper's prefix. */
export function parameterName(model: TransformersConfig, stored: string): string {
  const type = modelTypeOf(model);
  const name = renamed(type, stored);
  return type.head !== undefined && name.startsWith(`${type.head}.`) ? name.replace(type.head, 'lm_head') : name;
}

/** @throws HelioError HELIO-3001 if the type is unsupported, or the tensors contradict the config */
export function readTransformersConfig(config: ConfigReader, tensors?: TensorShapes): TransformersConfig {
  const textConfig = textConfigOf(config);
  const text = objectReader(textConfig, config.file);
  const type = MODEL_TYPES.get(text.modelType)!;
  const shapes = expandShapes(tensors ?? {});
  const embedding = shapes.find(([name]) => name === embeddingOf(type))?.[1];
  if (tensors !== undefined && embedding?.length !== 2)
    throw unusableModel(config.file, 'the token embedding is missing from the weights');
  const own = (standard: string): string =>
    text.value(standard) === undefined ? (type.keys?.[standard] ?? standard) : standard;
  const size = (standard: string, stored: number, max: number): number => {
    const key = own(standard);
    // Other types may count layers or widths in their own way. Islands compare every tensor with the config.
    if (tensors !== undefined && !KNOWN_MODEL_TYPES.has(text.modelType)) return stored;
    const stated = text.sizeOr(key, stored, max);
    if (tensors !== undefined && stated !== stored) throw text.wrong(key, `${stored}, as in the weights`);
    return stated;
  };
  const blocks = new Set(shapes.map(([name]) => blockOf(name)).filter((block) => block >= 0));
  return {
    architecture: 'transformers',
    modelType: text.modelType,
    textConfig,
    tensors,
    vocabularySize: size('vocab_size', embedding?.[0] ?? 0, MAX_MODEL_VOCABULARY),
    width: size('hidden_size', embedding?.[1] ?? 0, MAX_MODEL_WIDTH),
    layers: size('num_hidden_layers', blocks.size, MAX_MODEL_LAYERS),
    heads: text.sizeOr(own('num_attention_heads'), type.heads ?? 1, MAX_MODEL_HEADS),
    contextLength: text.sizeOr(own('max_position_embeddings'), type.positions ?? UNLIMITED_POSITIONS),
    tied: textConfig.tie_word_embeddings === true,
  };
}

/** The PyTorch engine assigns the same roles. */
function roleOf(name: string, shape: readonly number[], { tables = [] }: ModelType): Role {
  if (['lm_head', 'embed_tokens', ...tables].some((table) => `.${name}`.endsWith(`.${table}.weight`)))
    return 'embedding';
  if (shape.length < 2 || name.endsWith('bias')) return 'vector';
  return shape.length === 2 ? 'matrix' : 'kernel';
}

function parameters(config: TransformersConfig): readonly ParameterSpec[] {
  if (config.tensors === undefined)
    throw unusableModel(
      'config.json',
      `the size of this ${config.modelType} model is known only from its weights`,
      'Name a folder that also holds the safetensors files.',
    );
  const type = modelTypeOf(config);
  const { buffers = [] } = type;
  return expandShapes(config.tensors).map(([name, shape]) => ({
    name,
    shape,
    // Values always come from the base model.
    initial: 'zeros',
    role: roleOf(name, shape, type),
    layout: type.inputsFirst === true && roleOf(name, shape, type) === 'matrix' ? 'in-out' : 'out-in',
    ...(buffers.some((buffer) => name.endsWith(`.${buffer}`)) ? { frozen: true } : {}),
  }));
}

export const transformers: LanguageFamily<TransformersConfig> = {
  kind: 'language',
  title: 'language model',
  modelType: 'transformers',
  // `loraTargetsOf` finds them among the tensors.
  loraTargets: [],
  // Each island checks the sizes when it builds the model.
  check: () => {},
  parameters,
  huggingFaceConfig: ({ textConfig }) => textConfig,
  readConfig: readTransformersConfig,
  keyValueWidth(config) {
    const keys = parameters(config).find(({ name }) => name.endsWith('.k_proj.weight'));
    const { width, heads, textConfig } = config;
    return keys?.shape[0] ?? (width / heads) * Number(textConfig.num_key_value_heads ?? heads);
  },
  outputs(_, { modelType }) {
    throw new HelioError(
      'HELIO-4006',
      `The embedded engine cannot compute this ${modelType} model.`,
      'Use the PyTorch engine: see docs/guides/gpus.md.',
    );
  },
  gguf({ modelType }) {
    throw new HelioError(
      'HELIO-1006',
      `Heliotrope writes no GGUF file for this ${modelType} model.`,
      "Export to transformers, and convert that folder with llama.cpp's convert_hf_to_gguf.py.",
    );
  },
};
