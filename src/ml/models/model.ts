import type { PredictionTask } from '../../data/examples.ts';
import type { Value } from '../engine/ir/ir.ts';
import type { ParameterSpec } from '../tensor/parameters.ts';
import { type ClassifierConfig, classifier, classifierTitle } from './classifier.ts';
import { type ConfigReader, objectReader, UnsupportedSetting } from './config-reader.ts';
import { quantizationOf } from './dequantize.ts';
import { FAMILIES } from './families.ts';
import { type ExampleFamily, type GgufLayout, type LanguageFamily, positionsOf } from './family.ts';
import type { ForwardPass } from './forward-pass.ts';
import { type LoraConfig, moduleNameOf, withLora } from './lora.ts';
import { MODEL_TYPES } from './model-types.ts';
import { compactShapes } from './tensor-shapes.ts';
import { requireCausalModel } from './text-config.ts';
import {
  modelTypeOf,
  readTransformersConfig,
  type TransformersConfig,
  transformers,
  typeTitleOf,
} from './transformers.ts';

/** The functions of this file dispatch to a config's family in `families.ts`, `transformers.ts` or `classifier.ts`. */

type AnyFamily = (typeof FAMILIES)[keyof typeof FAMILIES] | typeof transformers | typeof classifier;
export type LanguageConfig = AnyFamily extends infer F ? (F extends LanguageFamily<infer C> ? C : never) : never;
/** Configs of models for tables, images and labelled texts. */
export type ExampleConfig = AnyFamily extends infer F ? (F extends ExampleFamily<infer C> ? C : never) : never;
export type ModelConfig = LanguageConfig | ExampleConfig;

type MergedFamily = Omit<LanguageFamily<LanguageConfig>, 'kind'> &
  Omit<ExampleFamily<ModelConfig>, 'kind'> & { readonly kind: 'language' | 'examples' };
const ALL_FAMILIES = { ...FAMILIES, transformers, classifier } as const;
/** The cast is safe because a config only reaches the family that its `architecture` names. */
const familyOf = ({ architecture }: ModelConfig): MergedFamily => ALL_FAMILIES[architecture] as unknown as MergedFamily;

export const isClassifier = (config: ModelConfig): config is ClassifierConfig => config.architecture === 'classifier';

/** Whether only the PyTorch engine can compute this language model. */
export const needsPyTorch = (config: ModelConfig): config is TransformersConfig =>
  config.architecture === 'transformers';

export const isLanguage = (config: ModelConfig): config is LanguageConfig => familyOf(config).kind === 'language';

/** Display name, as in "a Llama language model". */
export const titleOf = (config: ModelConfig): string =>
  needsPyTorch(config)
    ? `${typeTitleOf(config)} ${transformers.title}`
    : isClassifier(config)
      ? classifierTitle(config)
      : familyOf(config).title;

export const loraOf = (config: ModelConfig): LoraConfig | undefined => ('lora' in config ? config.lora : undefined);

/** @throws HelioError HELIO-1002 if the sizes are inconsistent */
export const checkModel = (config: ModelConfig): void => familyOf(config).check(config as never);

/** All parameters in model order. With LoRA: the frozen base, then the adapters. */
export function parametersOf(config: ModelConfig): readonly ParameterSpec[] {
  const base = familyOf(config).parameters(config as never);
  // A classifier adapts only its backbone.
  const lora = isLanguage(config) ? config.lora : undefined;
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

export const taskOfModel = (config: ModelConfig): PredictionTask => ('task' in config ? config.task : 'classification');

export const isRegression = (config: ModelConfig): boolean => taskOfModel(config) === 'regression';

export const keyValueWidth = (config: LanguageConfig): number => familyOf(config).keyValueWidth(config);

/** Names of the linear layers that LoRA can adapt, like `all-linear` in PEFT. They are the default targets. */
export function loraTargetsOf(config: LanguageConfig): readonly string[] {
  if (!needsPyTorch(config)) return familyOf(config).loraTargets;
  const { notLinear = [] } = modelTypeOf(config);
  const matrices = transformers
    .parameters(config)
    .filter(({ role, name }) => role === 'matrix' && name.endsWith('.weight'));
  return [...new Set(matrices.map(({ name }) => moduleNameOf(name)))].filter((name) => !notLinear.includes(name));
}

export const ggufLayoutOf = (config: LanguageConfig): GgufLayout => familyOf(config).gguf(config);

export const withContext = (config: LanguageConfig, contextLength: number): LanguageConfig => ({
  ...config,
  contextLength,
  ...(positionsOf(config) === contextLength ? {} : { positions: positionsOf(config) }),
});

/** The model for sequences of `context` tokens. Only `transformers` computes beyond a sliding attention window. */
export function modelForContext(config: LanguageConfig, context: number): LanguageConfig {
  const window = 'slidingWindow' in config ? config.slidingWindow : undefined;
  if (window === undefined || context <= window) return config;
  const tensors = compactShapes(
    familyOf(config)
      .parameters(config)
      .map(({ name, shape }) => [name, shape] as const),
  );
  return {
    ...readTransformersConfig(objectReader(huggingFaceConfigOf(config), 'config.json'), tensors),
    ...(config.lora && { lora: config.lora }),
    unsupported: `a context above sliding_window ${window}`,
  };
}

/** BOS and EOS ids, under their `config.json` keys. */
export interface TokenIds {
  readonly bos_token_id: number;
  readonly eos_token_id: number;
}

/** Builds `config.json` for `transformers`. A base model's extra keys are kept; its BOS/EOS ids override `special`. */
export function huggingFaceConfigOf(config: ModelConfig, special?: TokenIds): Readonly<Record<string, unknown>> {
  if (needsPyTorch(config)) return { ...special, ...config.textConfig };
  const family = familyOf(config);
  const own = { model_type: family.modelType, ...family.huggingFaceConfig(config as never), torch_dtype: 'float32' };
  if (!isLanguage(config)) return own;
  return { ...own, ...special, ...config.notes };
}

/** Such weights are dequantized as they are read, so either engine can use them. */
function withoutBitsandbytes(config: ConfigReader): ConfigReader {
  if (quantizationOf(config) !== 'bitsandbytes') return config;
  const { quantization_config: _, ...rest } = config.json;
  return objectReader(rest, config.file);
}

/**
 * Reads a config as an embedded family if that engine supports all its settings, and otherwise as a `transformers`
 * model, whose tensors `openWeights` adds.
 *
 * @throws HelioError HELIO-3001 if the config is malformed, or neither engine supports it
 */
export function readModelConfig(config: ConfigReader): ModelConfig {
  const families: readonly AnyFamily[] = Object.values(FAMILIES);
  const family = families.find(({ modelType }) => modelType === config.modelType);
  if (family?.kind !== 'examples') requireCausalModel(config);
  if (family === undefined) return readTransformersConfig(config);
  try {
    return family.readConfig(withoutBitsandbytes(config));
  } catch (error) {
    if (!(error instanceof UnsupportedSetting && MODEL_TYPES.has(config.modelType))) throw error;
    return { ...readTransformersConfig(config), unsupported: error.setting };
  }
}
