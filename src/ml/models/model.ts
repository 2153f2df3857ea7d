import type { Value } from '../engine/ir/ir.ts';
import type { ParameterSpec } from '../tensor/parameters.ts';
import type { ConfigReader } from './config-reader.ts';
import { FAMILIES } from './families.ts';
import { type ExampleFamily, type GgufLayout, type LanguageFamily, positionsOf } from './family.ts';
import type { ForwardPass } from './forward-pass.ts';
import { type LoraConfig, withLora } from './lora.ts';

/** The functions of this file dispatch to a config's family in `families.ts`. */

type AnyFamily = (typeof FAMILIES)[keyof typeof FAMILIES];
export type LanguageConfig = AnyFamily extends infer F ? (F extends LanguageFamily<infer C> ? C : never) : never;
/** Configs of models for tables and images. */
export type ExampleConfig = AnyFamily extends infer F ? (F extends ExampleFamily<infer C> ? C : never) : never;
export type ModelConfig = LanguageConfig | ExampleConfig;

type MergedFamily = Omit<LanguageFamily<LanguageConfig>, 'kind'> &
  Omit<ExampleFamily<ModelConfig>, 'kind'> & { readonly kind: 'language' | 'examples' };
/** The cast is safe because a config only reaches the family that its `architecture` names. */
const familyOf = ({ architecture }: ModelConfig): MergedFamily => FAMILIES[architecture] as unknown as MergedFamily;

export const isLanguage = (config: ModelConfig): config is LanguageConfig => familyOf(config).kind === 'language';

/** Display name, as in "a Llama language model". */
export const titleOf = (config: ModelConfig): string => familyOf(config).title;

export const loraOf = (config: ModelConfig): LoraConfig | undefined => (isLanguage(config) ? config.lora : undefined);

/** @throws HelioError HELIO-1002 if the sizes are inconsistent */
export const checkModel = (config: ModelConfig): void => familyOf(config).check(config as never);

/** All parameters in model order. With LoRA: the frozen base, then the adapters. */
export function parametersOf(config: ModelConfig): readonly ParameterSpec[] {
  const base = familyOf(config).parameters(config as never);
  const lora = loraOf(config);
  return lora === undefined ? base : withLora(base, lora);
}

/** Builds the forward pass. Returns one row per token or example: logits, or regression predictions. */
export const outputsOf = (pass: ForwardPass, config: ModelConfig, input: Value): Value =>
  familyOf(config).outputs(pass, config as never, input);

export const inputShapeOf = (config: ModelConfig, batch: number): readonly number[] =>
  isLanguage(config) ? [batch, config.contextLength] : familyOf(config).inputShape(config, batch);

/** Parameters of the output layer of a table or image model. */
export function headOf(config: ExampleConfig): readonly ParameterSpec[] {
  const head = familyOf(config).head(config);
  return parametersOf(config).filter(({ name }) => name.startsWith(`${head}.`));
}

export const isRegression = (config: ModelConfig): boolean =>
  config.architecture === 'mlp' && config.task === 'regression';

export const keyValueWidth = (config: LanguageConfig): number => familyOf(config).keyValueWidth(config);

export const loraTargetsOf = (config: LanguageConfig): readonly string[] => familyOf(config).loraTargets;

export const ggufLayoutOf = (config: LanguageConfig): GgufLayout => familyOf(config).gguf(config);

export const withContext = (config: LanguageConfig, contextLength: number): LanguageConfig => ({
  ...config,
  contextLength,
  ...(positionsOf(config) === contextLength ? {} : { positions: positionsOf(config) }),
});

/** BOS and EOS ids, under their `config.json` keys. */
export interface TokenIds {
  readonly bos_token_id: number;
  readonly eos_token_id: number;
}

/** Builds `config.json` for `transformers`. A base model's extra keys are kept; its BOS/EOS ids override `special`. */
export function huggingFaceConfigOf(config: ModelConfig, special?: TokenIds): Readonly<Record<string, unknown>> {
  const family = familyOf(config);
  const own = { model_type: family.modelType, ...family.huggingFaceConfig(config as never), torch_dtype: 'float32' };
  if (!isLanguage(config)) return own;
  return { ...own, ...special, ...config.notes };
}

/** @throws HelioError HELIO-3001 if the architecture or a key is unsupported */
export function readModelConfig(config: ConfigReader): ModelConfig {
  const families: readonly AnyFamily[] = Object.values(FAMILIES);
  const family = families.find(({ modelType }) => modelType === config.modelType);
  if (family === undefined) throw config.wrong('model_type', families.map(({ modelType }) => modelType).join(', '));
  return family.readConfig(config);
}
