import type { Value } from '../engine/ir/ir.ts';
import type { ParameterSpec } from '../tensor/parameters.ts';
import type { ConfigReader } from './config-reader.ts';
import type { ForwardPass } from './forward-pass.ts';
import type { LoraConfig } from './lora.ts';

/** The interface of a model family. `families.ts` lists the implementations. */
interface Family<C> {
  /** The family's display name, as in "a Llama language model of 12 M parameters". */
  readonly title: string;
  /** `model_type` of config.json. */
  readonly modelType: string;
  /** @throws HelioError HELIO-1002 if the sizes are inconsistent */
  check(config: C): void;
  /** All parameters in model order, with their Hugging Face names. */
  parameters(config: C): readonly ParameterSpec[];
  /** Builds the forward pass. @returns one row per token or example: logits, or regression predictions */
  outputs(pass: ForwardPass, config: C, input: Value): Value;
  /** The config.json keys that define the architecture. */
  huggingFaceConfig(config: C): Readonly<Record<string, unknown>>;
  /** Parses a config of `transformers` or {@link huggingFaceConfig}. Throws HELIO-3001 for unsupported keys. */
  readConfig(config: ConfigReader): C;
}

export interface LanguageFamily<C extends LanguageSizes> extends Family<C> {
  readonly kind: 'language';
  /** Default LoRA targets: every attention and MLP matrix. */
  readonly loraTargets: readonly string[];
  /** Size of one token's keys, or values, in one layer. */
  keyValueWidth(config: C): number;
  /** @throws HelioError HELIO-1006 if llama.cpp cannot run the model */
  gguf(config: C): GgufLayout;
}

/** A family whose input is fixed-size examples: table rows or images. */
export interface ExampleFamily<C> extends Family<C> {
  readonly kind: 'examples';
  inputShape(config: C, batch: number): readonly number[];
  /** Name of the model's output layer. */
  head(config: C): string;
}

export interface LanguageSizes {
  readonly architecture: string;
  readonly vocabularySize: number;
  /** Context length used in this run. */
  readonly contextLength: number;
  /** The model's maximum positions, if larger than `contextLength`. */
  readonly positions?: number;
  readonly width: number;
  readonly layers: number;
  readonly heads: number;
  readonly lora?: LoraConfig;
  /** Keys of the base model's config.json that do not affect the output. They are saved again unchanged. */
  readonly notes?: Readonly<Record<string, unknown>>;
}

/** How a family maps to llama.cpp's metadata and tensor names. */
export interface GgufLayout {
  readonly architecture: string;
  /** Family-specific metadata keys, without the architecture prefix. */
  readonly metadata: readonly (readonly [key: string, value: GgufValue])[];
  /** Replacements applied in order to each tensor name. */
  readonly names: readonly (readonly [RegExp, string])[];
  /** Tensors computed from the config. */
  readonly computed?: readonly { readonly name: string; readonly data: Float32Array }[];
  /** Reorders a tensor's elements, if llama.cpp's layout differs. */
  arrange?(name: string, data: Float32Array): Float32Array;
}

export type GgufValue =
  | { readonly kind: 'uint32' | 'int32' | 'float32'; readonly value: number }
  | { readonly kind: 'bool'; readonly value: boolean }
  | { readonly kind: 'string'; readonly value: string }
  | { readonly kind: 'strings'; readonly value: readonly string[] }
  | { readonly kind: 'int32s' | 'float32s'; readonly value: readonly number[] }
  | { readonly kind: 'bytes'; readonly value: Uint8Array };

export const uint32 = (value: number): GgufValue => ({ kind: 'uint32', value });
export const float32 = (value: number): GgufValue => ({ kind: 'float32', value });

export const positionsOf = ({ positions, contextLength }: LanguageSizes): number => positions ?? contextLength;
