import path from 'node:path';
import { runInNewContext } from 'node:vm';
import type { HelioError } from '../../util/errors.ts';
import { parsedFile } from '../../util/parsed-files.ts';
import { readConfig } from './config-file.ts';
import { unusableModel } from './config-reader.ts';
import { MAX_MODEL_VOCABULARY } from './decoder.ts';

/** Reads the `adapter_config.json` of PEFT. Targets are not read, because the tensors show them. */

export const ADAPTER_CONFIG = 'adapter_config.json';
export const ADAPTER_WEIGHTS = 'adapter_model.safetensors';
/** PEFT's two wrapper modules prefix every tensor name. */
export const PEFT_PREFIX = 'base_model.model.';

/** The tensor of `trainable_token_indices`, within its module. Despite its name, it holds whole rows. */
export const TOKEN_ROWS = 'token_adapter.trainable_tokens_delta';

export interface AdapterConfig {
  /** `base_model_name_or_path`, which is untrusted. */
  readonly base: string;
  readonly revision: string | undefined;
  /** Whether a tied head follows the adapted embedding. */
  readonly keepsTied: boolean;
  readonly isDora: boolean;
  /** Whether `target_parameters` names the parameter. */
  targetsParameter(name: string): boolean;
  /**
   * The ids of the rows in a module's {@link TOKEN_ROWS}, or undefined if the config has none for it.
   * @throws HelioError HELIO-3001 if they are not distinct token ids
   */
  tokenIdsOf(module: string, isEmbedding: boolean): readonly number[] | undefined;
  /**
   * The factor on B · A.
   * @param module the full name in the model that the adapter was trained on
   * @throws HelioError HELIO-3001 if the config gives another rank
   */
  scaleOf(module: string, rank: number): number;
}

/** Settings with which an adapter is more than an update of the named weight matrices. */
const UNSUPPORTED = [
  ...['alora_invocation_tokens', 'arrow_config', 'kasa_config', 'layer_replication', 'lora_bias'],
  ...['use_bdlora', 'use_qalora'],
];
/** Other initializations, such as PiSSA and LoftQ, also change the base weights. */
const INITIALIZATIONS: readonly unknown[] = [true, false, 'gaussian', 'eva', 'orthogonal'];
const DEFAULT_ALPHA = 8;
/** Total time for matching `alpha_pattern`, whose regular expressions are untrusted. */
const PATTERN_TIMEOUT_MS = 10_000;

export const unusableAdapter = (file: string, detail: string): HelioError =>
  unusableModel(
    file,
    detail,
    'Merge the adapter into its base: AutoPeftModelForCausalLM.from_pretrained("OLD").merge_and_unload().save_pretrained("NEW").',
  );

/** @throws HelioError HELIO-3001 unless it is a LoRA adapter of a causal language model that can be merged */
export function readAdapterConfig(folder: string): AdapterConfig {
  const file = path.join(folder, ADAPTER_CONFIG);
  const config = readConfig(file);
  const { json } = config;
  if ((json.task_type ?? 'CAUSAL_LM') !== 'CAUSAL_LM')
    throw unusableModel(
      file,
      `task_type is ${JSON.stringify(json.task_type)}, but must be CAUSAL_LM`,
      'To train a classifier, name a whole model instead: see docs/guides/classifiers.md. For other tasks, see docs/guides/pytorch.md.',
    );
  const [refused] = [
    ...(json.peft_type === 'LORA' ? [] : ['peft_type']),
    ...(INITIALIZATIONS.includes(json.init_lora_weights ?? true) ? [] : ['init_lora_weights']),
    ...UNSUPPORTED.filter((key) => json[key] === true || Object.keys(json[key] ?? {}).length > 0),
  ];
  if (refused !== undefined)
    throw unusableAdapter(
      file,
      `${refused} is ${JSON.stringify(json[refused])?.slice(0, 80) ?? 'missing'}, which is not supported`,
    );
  const { base_model_name_or_path: base, revision } = json;
  if (typeof base !== 'string' || base === '')
    throw unusableModel(file, 'it names no base model', 'Set base_model_name_or_path to a folder or to OWNER/NAME.');
  const [alpha, isStabilized] = [config.number('lora_alpha', DEFAULT_ALPHA), config.flag('use_rslora', false)];
  const findPattern = patternFinder(Object.keys(json.alpha_pattern ?? {}), file);
  return {
    base,
    revision: typeof revision === 'string' && revision !== 'main' ? revision : undefined,
    keepsTied: config.flag('ensure_weight_tying', false),
    isDora: config.flag('use_dora', false),
    targetsParameter: (name) => [json.target_parameters].flat().some((target) => `.${name}`.endsWith(`.${target}`)),
    tokenIdsOf(module, isEmbedding) {
      const given = json.trainable_token_indices ?? {};
      const byModule = Array.isArray(given) ? (isEmbedding ? [[module, given] as const] : []) : Object.entries(given);
      const ids: unknown = byModule.find(([name]) => module.endsWith(name))?.[1];
      if (ids === undefined || areTokenIds(ids)) return ids;
      throw config.wrong('trainable_token_indices', 'lists of distinct token ids');
    },
    scaleOf(module, rank) {
      if (![json.r ?? rank, ...Object.values(json.rank_pattern ?? {})].includes(rank))
        throw unusableModel(
          file,
          `r is ${json.r}, but ${module} has rank ${rank}`,
          'Use the config that was saved with these weights.',
        );
      const pattern = findPattern(module);
      const own = pattern === undefined ? alpha : config.inside('alpha_pattern').number(pattern, alpha);
      return own / (isStabilized ? Math.sqrt(rank) : rank);
    },
  };
}

const areTokenIds = (ids: unknown): ids is readonly number[] =>
  Array.isArray(ids) &&
  new Set(ids).size === ids.length &&
  ids.every((id) => Number.isInteger(id) && id >= 0 && id < MAX_MODEL_VOCABULARY);

/** Finds the first pattern that matches the end of a module's name, from a dot on. */
function patternFinder(patterns: readonly string[], file: string): (module: string) => string | undefined {
  let remainingMs = PATTERN_TIMEOUT_MS;
  const match = (module: string): string | undefined => {
    const find = () => patterns.find((pattern) => new RegExp(`(^|\\.)(${pattern})$`).test(module));
    const startMs = performance.now();
    try {
      return runInNewContext('find()', { find }, { timeout: Math.max(1, Math.ceil(remainingMs)) });
    } catch (error) {
      throw unusableAdapter(file, `alpha_pattern cannot be matched (${(error as Error).message})`);
    } finally {
      remainingMs -= performance.now() - startMs;
    }
  };
  return (module) => (patterns.length === 0 ? undefined : parsedFile(file, () => match(module), `alpha of ${module}`));
}
