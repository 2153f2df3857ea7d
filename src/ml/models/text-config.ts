import { type ConfigReader, unusableModel } from './config-reader.ts';
import { MODEL_TYPES } from './model-types.ts';

/** Extracts from a `config.json` the config from which islands build the text model. */

export type JsonObject = Readonly<Record<string, unknown>>;

/** Keys with which `transformers` would import code, fetch a kernel or open another file. */
export const UNSAFE_KEY =
  /^_|_implementation|^(auto_map|custom_pipelines|custom_generate|trust_remote_code|quantization_config|kernel_config|transformers_weights|configuration_files|gguf_file)$|(^|_)kernels$|name_or_path$/;

/** A copy without unsafe keys, at any depth. */
export const safeConfig = (config: JsonObject): JsonObject =>
  JSON.parse(JSON.stringify(config, (key, value: unknown) => (UNSAFE_KEY.test(key) ? undefined : value)));

/** Whether a config is that of a supported multimodal model. */
export const isWrapper = ({ model_type: type }: JsonObject): boolean =>
  type !== undefined && [...MODEL_TYPES.values()].some(({ wrapper }) => wrapper === type);

/** The `transformers` class that loads a checkpoint with this config. */
export const autoClassOf = ({ model_type: type }: JsonObject): string =>
  [...MODEL_TYPES.values()].find(({ wrapper }) => wrapper === type)?.wrapperClass ?? 'AutoModelForCausalLM';

const OWN_LOOP = 'Train it in your own PyTorch loop, with model.architecture external: see docs/guides/pytorch.md.';
const OTHER_HEAD = /For(\w+Classification|MaskedLM|QuestionAnswering|MultipleChoice)$|RewardModel$/;
const ENCODER = /bert|electra|mpnet|^m?t5$|bart/;

/** @throws HelioError HELIO-3001 for encoders and classifiers */
export function requireCausalModel({ file, json, modelType }: ConfigReader): void {
  const head = [json.architectures].flat().find((name) => OTHER_HEAD.test(String(name)));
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
          : ENCODER.test(modelType) && `model_type is "${modelType}"`;
  if (evidence !== false)
    throw unusableModel(
      file,
      `${evidence}, but a base must be a causal language model, not an encoder or classifier`,
      OWN_LOOP,
    );
}

/** The safe config of the text model, with an explicit `tie_word_embeddings`. @throws HelioError HELIO-3001 */
export function textConfigOf(config: ConfigReader): JsonObject {
  requireReadableWeights(config);
  const isWrapped = isWrapper(config.json);
  const text = isWrapped ? config.inside('text_config') : config;
  const usual = [...MODEL_TYPES].findLast(([, { wrapper }]) => wrapper === config.modelType)?.[0];
  const name = text.value('model_type') ?? usual;
  const type = MODEL_TYPES.get(String(name));
  if (type === undefined)
    throw unusableModel(
      text.file,
      `model_type is ${JSON.stringify(name) ?? 'missing'}, but must be one of ${['gpt2', ...MODEL_TYPES.keys()].sort().join(', ')}`,
      OWN_LOOP,
    );
  requireCausalModel(text);
  // LFM2 checkpoints use the older key `tie_embedding`.
  const tiedText = text.flag('tie_embedding', text.flag('tie_word_embeddings', type.tied ?? false));
  const tied = tiedText || (isWrapped && config.flag('tie_word_embeddings', type.wrapperTied ?? false));
  const { tie_embedding: _, ...rest } = text.json;
  const ids = Object.entries(config.json).filter(([key]) => /^[be]os_token_id$/.test(key));
  return safeConfig({ ...Object.fromEntries(ids), ...rest, model_type: name, tie_word_embeddings: tied });
}

/** Runs before the weights are downloaded. `dequantize.ts` reads the two accepted formats. */
function requireReadableWeights(config: ConfigReader): void {
  // MLX writes `quantization`.
  const key = ['quantization_config', 'quantization'].find((each) => (config.value(each) ?? null) !== null);
  if (key === undefined) return;
  const method = config.inside(key).value('quant_method');
  if (method === 'fp8' || method === 'mxfp4') return;
  throw unusableModel(
    config.file,
    `its ${key} is for ${String(method ?? 'an unnamed method')}, but only fp8 and mxfp4 weights can be dequantized`,
    'Name the unquantized model. To train it in less memory, set model.quantization to nf4 or int8.',
  );
}
