import { type ConfigReader, unusableModel } from './config-reader.ts';
import { quantizationOf } from './dequantize.ts';
import {
  CLASSIFIER_TYPES,
  ENCODER_TYPES,
  MODEL_TYPES,
  type ModelType,
  TRANSFORMERS_VERSION,
  WRAPPERS,
} from './model-types.ts';

/** Extracts from a `config.json` the config from which islands build the text model. */

export type JsonObject = Readonly<Record<string, unknown>>;

/** Keys with which `transformers` would import code, fetch a kernel or open another file. */
export const UNSAFE_KEY =
  /^_(?!_float__$)|_implementation|^(auto_map|custom_pipelines|custom_generate|trust_remote_code|quantization_config|kernel_config|transformers_weights|configuration_files|gguf_file)$|(^|_)kernels$|name_or_path$/;

/** A copy without unsafe keys, at any depth. */
export const safeConfig = (config: JsonObject): JsonObject =>
  JSON.parse(JSON.stringify(config, (key, value: unknown) => (UNSAFE_KEY.test(key) ? undefined : value)));

/** Whether a config is that of a supported multimodal model. */
export const isWrapper = ({ model_type: type }: JsonObject): boolean => WRAPPERS.has(String(type));

/** The `transformers` class that loads a checkpoint with this config. */
export const autoClassOf = ({ model_type: type }: JsonObject): string =>
  WRAPPERS.get(String(type))?.autoClass ?? 'AutoModelForCausalLM';

const OWN_LOOP = 'Train it in your own PyTorch loop, with model.architecture external: see docs/guides/pytorch.md.';
const NEEDS_LABELS =
  'To fine-tune it as a classifier, name a table of texts and labels, or class folders in data.images: see docs/guides/classifiers.md. For other tasks, see docs/guides/pytorch.md.';
const OTHER_HEAD = /For(\w+Classification|MaskedLM|QuestionAnswering|MultipleChoice)$|RewardModel$/;
const ENCODER = /bert|electra|mpnet|^m?t5$|bart/;

const isEncoder = (type: string): boolean => ENCODER_TYPES.has(type) || (!MODEL_TYPES.has(type) && ENCODER.test(type));

/** @throws HelioError HELIO-3001 for encoders and classifiers */
export function requireCausalModel({ file, json, modelType }: ConfigReader): void {
  const head = [json.architectures].flat().find((name) => OTHER_HEAD.test(String(name)));
  const readsImages = !MODEL_TYPES.has(modelType) && !WRAPPERS.has(modelType) && CLASSIFIER_TYPES.images.has(modelType);
  const flag = ['is_encoder_decoder', 'add_cross_attention', 'use_bidirectional_attention'].find(
    (key) => json[key] === true || json[key] === 'all',
  );
  const evidence =
    head !== undefined
      ? `it is a ${String(head)}`
      : flag !== undefined
        ? `${flag} is ${JSON.stringify(json[flag])}`
        : json.is_causal === false
          ? 'is_causal is false'
          : (isEncoder(modelType) || readsImages) && `model_type is "${modelType}"`;
  if (evidence !== false)
    throw unusableModel(
      file,
      json.is_encoder_decoder === true
        ? `${evidence}, and encoder-decoders are not supported`
        : `${evidence}, but this needs a causal language model, not an encoder or encoder-decoder`,
      json.is_encoder_decoder === true ? OWN_LOOP : NEEDS_LABELS,
    );
}

/** The safe config of the text model, with an explicit `tie_word_embeddings`. @throws HelioError HELIO-3001 */
export function textConfigOf(config: ConfigReader): JsonObject {
  quantizationOf(config);
  const wrapper = WRAPPERS.get(config.modelType);
  const text = wrapper === undefined ? config : config.inside('text_config');
  const name = text.value('model_type') ?? wrapper?.text;
  requireCausalModel(text);
  const type = readableType(name, text.file, config.json.auto_map !== undefined);
  // LFM2 checkpoints use the older key `tie_embedding`.
  const tiedText = text.flag('tie_embedding', text.flag('tie_word_embeddings', type.tied ?? false));
  const tied = tiedText || (wrapper !== undefined && config.flag('tie_word_embeddings', wrapper.tied ?? false));
  const { tie_embedding: _, ...rest } = text.json;
  const ids = Object.entries(config.json).filter(([key]) => /^[be]os_token_id$/.test(key));
  return safeConfig({ ...Object.fromEntries(ids), ...rest, model_type: name, tie_word_embeddings: tied });
}

/** Runs before the weights are downloaded. */
function readableType(name: unknown, file: string, namesCode: boolean): ModelType {
  if (name === undefined)
    throw unusableModel(file, 'model_type is missing', 'Restore the file from a backup, or download the model again.');
  const type = MODEL_TYPES.get(String(name));
  if (type !== undefined && type.unreadable === undefined) return type;
  const reason =
    type !== undefined
      ? `whose checkpoints need a conversion that Heliotrope lacks (${type.unreadable})`
      : namesCode
        ? 'which needs the custom code that auto_map names, and such code is never run'
        : `which is not a causal language model of transformers ${TRANSFORMERS_VERSION}`;
  throw unusableModel(file, `model_type is ${JSON.stringify(name)}, ${reason}`, OWN_LOOP);
}
