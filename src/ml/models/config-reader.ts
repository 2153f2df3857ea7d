import { HelioError } from '../../util/errors.ts';

/** Reads and validates the keys of a `config.json`, and tracks which were read. */
export interface ConfigReader {
  /** The file's name, for messages. */
  readonly file: string;
  readonly json: Readonly<Record<string, unknown>>;
  readonly modelType: string;
  value(key: string): unknown;
  wrong(key: string, wanted: string): HelioError;
  /** An integer from 1 to `max`. */
  size(key: string, max?: number): number;
  /** Like {@link size}, but returns `otherwise` if the key is missing or null. */
  sizeOr<T>(key: string, otherwise: T, max?: number): number | T;
  number(key: string, otherwise: number): number;
  flag(key: string, otherwise: boolean): boolean;
  sizes(key: string): readonly number[];
  text(key: string, allowed: readonly string[]): string;
  /** Rejects other values of `key`. A missing key is accepted, because `transformers` omits defaults. */
  expect(key: string, allowed: readonly unknown[]): void;
  inside(key: string): ConfigReader;
  /**
   * Checks the unread keys. Call it last.
   *
   * @param harmless keys that do not affect the model's output
   * @returns the harmless and `expect`ed keys, to be saved again unchanged
   * @throws HelioError HELIO-3001 for any other unread key, which might affect the output
   */
  rest(harmless: readonly string[]): Readonly<Record<string, unknown>>;
}

/** A setting that the embedded engine lacks, as opposed to a malformed one. `transformers` may support it. */
export class UnsupportedSetting extends HelioError {
  readonly setting: string;

  constructor({ code, what, remedy }: HelioError, key: string, value: unknown) {
    super(code, what, remedy);
    this.setting = `${key} ${String(JSON.stringify(value)).slice(0, 80)}`;
  }
}

const MAX_SIZE = 2 ** 31;
/** Writing a configuration, or sending it to another process, recurses once per level. */
const MAX_DEPTH = 100;

const isDeeperThan = (value: unknown, levels: number): boolean =>
  typeof value === 'object' &&
  value !== null &&
  (levels === 0 || Object.values(value).some((inner) => isDeeperThan(inner, levels - 1)));

/** Python writes `Infinity`, as in Mamba-2's `time_step_limit`. This gives it the JSON form of `transformers` 5. */
export const withTaggedFloats = (json: string): string =>
  json.replace(/"(?:[^"\\]|\\.)*"|(-?Infinity|NaN)/g, (text, special?: string) =>
    special === undefined ? text : `{"__float__": "${special}"}`,
  );

/** @throws HelioError HELIO-3001 */
export function configReader(json: string, file: string): ConfigReader {
  let config: Readonly<Record<string, unknown>>;
  try {
    config = JSON.parse(withTaggedFloats(json)) as Readonly<Record<string, unknown>>;
  } catch {
    throw unusableModel(file, 'it is not JSON', 'Correct the file, restore it from a backup, or download it again.');
  }
  if (isDeeperThan(config, MAX_DEPTH)) throw unusableModel(file, `it is nested more than ${MAX_DEPTH} levels deep`);
  return objectReader(config, file);
}

/** @param file the file name, for error messages @throws HelioError HELIO-3001 */
export function objectReader(config: Readonly<Record<string, unknown>>, file: string): ConfigReader {
  if (typeof config !== 'object' || config === null || Array.isArray(config))
    throw unusableModel(file, 'it is not a JSON object');
  const asked = new Set<string>(['model_type']);
  const expected = new Set<string>();
  const value = (key: string): unknown => {
    asked.add(key);
    return Object.hasOwn(config, key) ? config[key] : undefined;
  };
  const wrong = (key: string, wanted: string): HelioError =>
    unusableModel(file, `${key} is ${JSON.stringify(config[key]) ?? 'missing'}, but must be ${wanted}`);
  const unsupported = (key: string, wanted: string): HelioError =>
    new UnsupportedSetting(wrong(key, wanted), key, config[key]);
  const isSize = (found: unknown): found is number => Number.isSafeInteger(found) && Number(found) >= 1;
  const size = (key: string, max = MAX_SIZE): number => {
    const found = value(key);
    if (!isSize(found) || found > max)
      throw wrong(
        key,
        max === MAX_SIZE && !isSize(found) ? 'a whole number of at least 1' : `a whole number from 1 to ${max}`,
      );
    return found;
  };
  return {
    file,
    json: config,
    modelType: String(value('model_type')),
    value,
    wrong,
    size,
    sizeOr: (key, otherwise, max) => ((value(key) ?? null) === null ? otherwise : size(key, max)),
    number(key, otherwise) {
      const found = value(key) ?? otherwise;
      if (typeof found !== 'number' || !Number.isFinite(found)) throw wrong(key, 'a number');
      return found;
    },
    flag(key, otherwise) {
      const found = value(key) ?? otherwise;
      if (typeof found !== 'boolean') throw wrong(key, 'true or false');
      return found;
    },
    sizes(key) {
      const found = value(key);
      if (!Array.isArray(found) || found.length > 100 || !found.every(isSize)) throw wrong(key, 'a list of sizes');
      return found as readonly number[];
    },
    text(key, allowed) {
      const found = value(key);
      if (typeof found !== 'string' || !allowed.includes(found)) throw unsupported(key, allowed.join(' or '));
      return found;
    },
    expect(key, allowed) {
      const found = value(key);
      expected.add(key);
      if (found !== undefined && !allowed.includes(found))
        throw unsupported(key, allowed.map((v) => JSON.stringify(v)).join(' or '));
    },
    inside: (key) => objectReader(value(key) as Readonly<Record<string, unknown>>, `${file}, ${key},`),
    rest(harmless) {
      const notes: Record<string, unknown> = {};
      for (const [key, found] of Object.entries(config)) {
        if (harmless.includes(key) || expected.has(key)) {
          if (!REGENERATED_KEYS.includes(key)) notes[key] = found;
        } else if (!asked.has(key) && !key.startsWith('_') && found !== null)
          throw new UnsupportedSetting(unknownKey(file, key, found), key, found);
      }
      return notes;
    },
  };
}

const unknownKey = (file: string, key: string, value: unknown): HelioError =>
  unusableModel(
    file,
    `${key} is ${JSON.stringify(value).slice(0, 80)}, but this key is not supported`,
    `Remove ${key} from the file if it does not affect the model's output. Otherwise this model cannot be used.`,
  );

export const unusableModel = (
  file: string,
  detail: string,
  remedy = 'Name the folder of a finished run, or of a Hugging Face causal language model: see docs/guides/models.md.',
): HelioError => new HelioError('HELIO-3001', `${file} cannot be loaded as a model: ${detail}.`, remedy);

/** Keys of a base model's config.json that are regenerated or dropped when the model is saved. */
const REGENERATED_KEYS: readonly string[] = ['architectures', 'transformers_version', 'torch_dtype', 'dtype'];

/** `transformers` keys that do not affect the logits: metadata, special tokens, generation and runtime options. */
export const IGNORED_CONFIG_KEYS: readonly string[] = [
  ...REGENERATED_KEYS,
  ...['auto_map', 'transformers.js_config'],
  ...['unsloth_fixed', 'unsloth_version', 'is_llama_config', 'tokenizer_class', 'prefix', 'task_specific_params'],
  ...['bos_token_id', 'eos_token_id', 'pad_token_id', 'sep_token_id', 'decoder_start_token_id', 'is_decoder'],
  ...['id2label', 'label2id', 'num_labels', 'problem_type', 'finetuning_task', 'initializer_range', 'use_cache'],
  ...['output_attentions', 'output_hidden_states', 'output_scores', 'output_past', 'return_dict', 'torchscript'],
  ...['return_dict_in_generate', 'use_bfloat16', 'tf_legacy_loss', 'tie_encoder_decoder', 'gradient_checkpointing'],
  // These config keys only split the computation into chunks, and do not change the result.
  ...['chunk_size_feed_forward', 'pretraining_tp'],
  ...['max_length', 'min_length', 'do_sample', 'early_stopping', 'num_beams', 'num_beam_groups', 'diversity_penalty'],
  ...['temperature', 'top_k', 'top_p', 'typical_p', 'repetition_penalty', 'length_penalty', 'no_repeat_ngram_size'],
  ...['encoder_no_repeat_ngram_size', 'bad_words_ids', 'num_return_sequences', 'forced_bos_token_id'],
  ...['forced_eos_token_id', 'remove_invalid_values', 'exponential_decay_length_penalty', 'suppress_tokens'],
  ...['begin_suppress_tokens', 'attn_implementation'],
];
