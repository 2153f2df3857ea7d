import library from './transformers-types.json' with { type: 'json' };

/**
 * A model type of the pinned `transformers`, as described to a host without Python.
 * `scripts/generate/transformers_types.py` reads all of it from that library. Islands ask the library itself.
 */
export interface ModelType {
  /** Defaults of `max_position_embeddings`, `num_attention_heads` and `tie_word_embeddings`, which configs may omit. */
  readonly positions?: number;
  readonly heads?: number;
  readonly tied?: boolean;
  /** The type's own names for standard keys, such as `n_embd` for `hidden_size`. */
  readonly keys?: Readonly<Record<string, string>>;
  /** Whether `AutoModelForCausalLM` loads only the text model from a wrapper's checkpoint. */
  readonly wrapperLoadsAsText?: boolean;
  /** Without a fused kernel, attention runs in chunks of queries, or else keeps all its scores. */
  readonly attention?: 'chunked' | 'eager';
  /** The default of `sliding_window`. */
  readonly window?: number;
  /** The token embedding. Its first component holds everything but the head. Default: `model.embed_tokens.weight`. */
  readonly embedding?: string;
  /** The name of `lm_head` in the library's model, and in checkpoints, if it differs. */
  readonly head?: string;
  readonly storedHead?: string;
  /** Last name components of embedding tables besides `embed_tokens`. */
  readonly tables?: readonly string[];
  /** Modules that have a weight matrix that LoRA cannot adapt: no plain linear layers, or of no use in PEFT. */
  readonly notLinear?: readonly string[];
  /** Whether linear layers are stored as [inputs, outputs]. */
  readonly inputsFirst?: boolean;
  /** Whether experts are stored that way without the mark by which PEFT would know. */
  readonly peftFlipsExperts?: boolean;
  /** Last name components of persistent buffers, which are stored but never trained. */
  readonly buffers?: readonly string[];
  /** Regular expressions for stored tensors that the library does not load. */
  readonly ignored?: readonly string[];
  /** Replacements that are applied in order to each stored name, before `fusions`. */
  readonly renamings?: readonly (readonly [pattern: string, replacement: string])[];
  readonly fusions?: readonly Fusion[];
  /** A conversion that the library applies on loading, and that this side lacks. */
  readonly unreadable?: string;
  /** Tokens that the published tokenizer has beyond the embedding. */
  readonly extraTokens?: number;
}

/** Stored tensors that the library joins along their first dimension. */
export interface Fusion {
  /** Regular expressions, in the order of the rows. A group captures the index of an expert or shard. */
  readonly parts: readonly string[];
  /** Replaces the matched text. */
  readonly name: string;
  /** Whether the index becomes a new first dimension. */
  readonly stacks: boolean;
}

/** A multimodal model that contains a text model. */
export interface Wrapper {
  /** The text model's `model_type`, unless `text_config` names another. */
  readonly text?: string;
  /** The default of the wrapper's own `tie_word_embeddings`. */
  readonly tied?: boolean;
  /** The class that loads the wrapper, if `AutoModelForCausalLM` does not. */
  readonly autoClass?: string;
}

export const TRANSFORMERS_VERSION: string = library.version;

/** The library's decoder-only types, by the text model's `model_type`. */
export const MODEL_TYPES: ReadonlyMap<string, ModelType> = new Map([
  ...Object.entries(library.types as unknown as Readonly<Record<string, ModelType>>),
  // Its tokenizer has an image placeholder even for text-only models.
  ['gemma3_text', { ...library.types.gemma3_text, extraTokens: 1 }],
]);

export const WRAPPERS: ReadonlyMap<string, Wrapper> = new Map(Object.entries(library.wrappers));

/** Encoders and encoder-decoders, of which the library can also build a causal variant. */
export const ENCODER_TYPES: ReadonlySet<string> = new Set(library.encoders);

/** The bases of classifiers, by what they read. The library itself refuses a language model for which it has no head. */
export const CLASSIFIER_TYPES: Readonly<Record<'text' | 'images', ReadonlySet<string>>> = {
  text: new Set([...MODEL_TYPES.keys(), ...WRAPPERS.keys(), ...ENCODER_TYPES, ...library.otherTextClassifiers]),
  images: new Set(library.imageClassifiers),
};
