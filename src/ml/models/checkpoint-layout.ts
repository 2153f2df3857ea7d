import { parsedFile } from '../../util/parsed-files.ts';
import { elementsOf, type ParameterArrays } from '../tensor/parameters.ts';
import { FLOAT_TYPES } from '../tensor/safetensors.ts';
import { inStoredPrecision, sourceOf, type TensorSource } from '../tensor/tensor-source.ts';
import { concatenated, haveEqualValues, sliceOf } from '../tensor/tensor-views.ts';
import { readConfigKeepingFloats } from './config-file.ts';
import { type ConfigReader, objectReader, unusableModel } from './config-reader.ts';
import { markConcatenated } from './published.ts';
import { patternOf, type StoredParts, storedPartsOf } from './stored-names.ts';
import { blockOf, compactShapes, describeTensors } from './tensor-shapes.ts';
import { isWrapper, type JsonObject, UNSAFE_KEY } from './text-config.ts';
import {
  embeddingOf,
  HEAD,
  modelTypeOf,
  readTransformersConfig,
  type TransformersConfig,
  transformers,
} from './transformers.ts';

/** Translates between the tensors of a published checkpoint and the `state_dict()` of its text model. */

type Tensors = ReadonlyMap<string, TensorSource>;

/** The layout of a text model's original checkpoint, in which the model is saved again. */
export interface CheckpointLayout {
  /** The whole config.json, from {@link parseKeepingFloats}. */
  readonly config: JsonObject;
  /** Where each parameter is stored: under one name, or as consecutive parts with `partShapes`. */
  readonly places: ReadonlyMap<string, Place>;
  /** Tensors outside the text model, such as a vision tower. */
  readonly others: Tensors;
}

interface Place {
  readonly names: readonly string[];
  readonly partShapes?: readonly (readonly number[])[];
}

export interface TextModel {
  readonly model: TransformersConfig;
  readonly sources: Tensors;
  readonly layout: CheckpointLayout;
  readonly notices: readonly string[];
}

/** The components before a text model's own names, which differ between wrappers and versions of `transformers`. */
const PREFIXES = ['model', 'language_model'];
/** Multi-token prediction layers, a vision tower beside the text model, and buffers that are now computed. */
const UNUSED = /(^|\.)(mtp|visual)\.|\.((attention|attn)\.(masked_)?bias|rotary_emb\.inv_freq)$/;

/** Whether a tensor is a key or value weight of a layer that reuses those of an earlier layer, as in Gemma 4. */
export function isSharedKeyValue({ textConfig, layers }: TransformersConfig, name: string): boolean {
  const shared = Number(textConfig.num_kv_shared_layers ?? 0);
  return shared > 0 && blockOf(name) >= layers - shared && /\.self_attn\.[kv]_(proj|norm)\./.test(name);
}

/**
 * @param described the model as its config alone describes it
 * @param stored the checkpoint's tensors, dequantized
 * @throws HelioError HELIO-3001 if tensors are missing, have an unsupported type or contradict the config
 */
export function readTextModel(
  folder: string,
  config: ConfigReader,
  described: TransformersConfig,
  stored: Tensors,
): TextModel {
  const parts = partsOf(stored, described, folder);
  const [embedding, head] = [embeddingOf(modelTypeOf(described)), HEAD].map((name) => parts.get(name)!.names[0]!);
  const tied = described.tied && !hasOwnHead(stored.get(head!), stored.get(embedding!)!, config.file);
  const wanted = [...parts].filter(([name]) => !(tied && name === HEAD));
  const sources = new Map(wanted.map(([name, each]) => [name, sourceAt(each, name, stored, folder)]));
  const places = new Map([...parts].map(([name, each]) => [name, placeOf(each, stored)]));
  const used = new Set([...places.values()].flatMap(({ names }) => names));
  const others = new Map([...stored].filter(([name]) => !used.has(name)));
  const text = objectReader({ ...described.textConfig, tie_word_embeddings: tied }, config.file);
  const shapes = compactShapes([...sources].map(([name, { shape }]) => [name, shape] as const));
  const notices: string[] = [];
  if (others.size > 0)
    notices.push(`The text model does not use ${describeTensors([...others.keys()])}. Exports keep them unchanged.`);
  const model = { ...described, ...readTransformersConfig(text, shapes) };
  return { model, sources, layout: { config: readConfigKeepingFloats(config.file), places, others }, notices };
}

/**
 * Even if config.json says tied, `transformers` uses a stored head that differs from the embedding.
 * @param configFile identifies the model to a host, whose reader has compared the gigabytes
 */
export function hasOwnHead(head: TensorSource | undefined, embedding: TensorSource, configFile?: string): boolean {
  if (head === undefined || head.stored !== undefined) return head !== undefined;
  const differs = (): boolean => !haveEqualValues(head, embedding);
  return configFile === undefined ? differs() : parsedFile(configFile, differs, 'own head');
}

/** The stored tensors of each parameter. The head is always listed, because an adapter may untie it. */
function partsOf(stored: Tensors, described: TransformersConfig, folder: string): ReadonlyMap<string, StoredParts> {
  const type = modelTypeOf(described);
  const { head = 'lm_head', storedHead = head, ignored = [] } = type;
  const [root, ...path] = embeddingOf(type).split('.');
  const loaded = storedPartsOf(type, stored.keys());
  const isPrefix = (text: string): boolean => text.split('.').every((part) => [...PREFIXES, root, ''].includes(part));
  const find = (end: string): string | undefined =>
    [...loaded.keys()].find((name) => `.${name}`.endsWith(`.${end}`) && isPrefix(name.slice(0, -end.length)));
  const prefix = find(path.join('.'))?.slice(0, -path.join('.').length);
  if (prefix === undefined) throw unusableModel(folder, 'the token embedding is missing from the weights');
  const [weight, bias] = [find(`${head}.weight`), find(`${head}.bias`)];
  const inside = [...loaded.keys()].filter(
    (name) =>
      name.startsWith(prefix) &&
      ![weight, bias].includes(name) &&
      !UNUSED.test(name) &&
      !ignored.some((pattern) => patternOf(pattern).test(name)),
  );
  const layers = described.layers || new Set(inside.map(blockOf).filter((block) => block >= 0)).size;
  // DeepSeek-V3 and GLM-4.5 store their multi-token prediction layers after the last block.
  const end = Number(described.textConfig.num_nextn_predict_layers) > 0 ? layers : Number.POSITIVE_INFINITY;
  const newHead = `${prefix.startsWith('language_model.') ? 'language_model.' : ''}${storedHead}.weight`;
  return new Map([
    [HEAD, weight === undefined ? { names: [newHead], isFused: false } : loaded.get(weight)!],
    ...(bias === undefined ? [] : [['lm_head.bias', loaded.get(bias)!] as const]),
    ...inside
      .filter((name) => blockOf(name) < end && !isSharedKeyValue({ ...described, layers }, name))
      .map((name) => [`${root}.${name.slice(prefix.length)}`, loaded.get(name)!] as const),
  ]);
}

function placeOf({ names: given, isFused }: StoredParts, stored: Tensors): Place {
  const names = given as readonly string[];
  const isReshaped = isFused || stored.get(names[0]!)?.shape.length === 0;
  return isReshaped ? { names, partShapes: names.map((name) => stored.get(name)!.shape) } : { names };
}

/** A scalar becomes a vector of one element. */
function sourceAt(
  { names, isFused, stacked }: StoredParts,
  parameter: string,
  stored: Tensors,
  folder: string,
): TensorSource {
  const parts = names.map((name, i) => {
    const part = stored.get(name ?? '');
    if (part === undefined) throw unusableModel(folder, `${name ?? `part ${i + 1} of ${parameter}`} is missing`);
    if (part.stored !== undefined)
      throw unusableModel(
        folder,
        `${name} is of type ${part.stored.type}, but only ${FLOAT_TYPES.join(', ')} are supported`,
      );
    return part;
  });
  const { shape } = parts[0]!;
  if (!isFused) return shape.length === 0 ? { ...parts[0]!, shape: [1] } : parts[0]!;
  // Experts have one shape. Other parts may differ in their number of rows.
  const compared = stacked === undefined ? 1 : 0;
  const odd = parts.findIndex((part) => part.shape.slice(compared).join() !== shape.slice(compared).join());
  if (odd >= 0)
    throw unusableModel(
      folder,
      `${names[odd]} is [${parts[odd]!.shape.join(', ')}], but ${names[0]} is [${shape.join(', ')}]`,
    );
  const rows = parts.reduce((sum, part) => sum + (part.shape[0] ?? 1), 0);
  const leading = stacked === undefined ? [rows] : [stacked, rows / stacked];
  return markConcatenated(concatenated(parts, [...leading, ...shape.slice(1)]), parts);
}

/** The whole checkpoint with new text weights. Unchanged tensors keep their stored precision. */
export function storedTensors(
  { places, others }: CheckpointLayout,
  model: TransformersConfig,
  parameters: ParameterArrays,
): Tensors {
  const own = transformers.parameters(model).flatMap(({ name, shape }) => {
    const source = sourceOf(parameters, name, shape);
    const { names, partShapes } = places.get(name)!;
    if (partShapes === undefined) return [[names[0]!, source] as const];
    let end = 0;
    return partShapes.map((part, i) => {
      const begin = end;
      end += elementsOf({ shape: part });
      return [names[i]!, sliceOf(source, begin, part)] as const;
    });
  });
  return new Map([...own, ...others].map(([name, source]) => [name, inStoredPrecision(source)]));
}

/** The text of config.json for {@link storedTensors}. @param dtype the type of the loaded model */
export function storedConfig(
  { config }: CheckpointLayout,
  { tied, vocabularySize }: TransformersConfig,
  dtype = 'float32',
): string {
  const common = { tie_word_embeddings: tied, dtype };
  const own = { ...common, vocab_size: vocabularySize };
  const whole = isWrapper(config)
    ? { ...config, ...common, text_config: { ...(config.text_config as JsonObject), ...own } }
    : { ...config, ...own };
  const replace = (key: string, value: unknown): unknown => {
    if (UNSAFE_KEY.test(key)) return undefined;
    if (key === 'tie_embedding') return tied;
    return key === 'dtype' || key === 'torch_dtype' ? dtype : value;
  };
  return `${JSON.stringify(whole, replace, 2)}\n`;
}
