import table from '../../../python/src/heliotrope/builtin/models/model_types.json' with { type: 'json' };

/** What a host without Python must know about a `transformers` model type. Islands read the same table. */
export interface ModelType {
  readonly title: string;
  /** Defaults of `max_position_embeddings`, `num_attention_heads` and `tie_word_embeddings`, which configs may omit. */
  readonly positions: number;
  readonly heads: number;
  readonly tied?: boolean;
  /** `model_type` of the multimodal model that contains this text model. */
  readonly wrapper?: string;
  /** The wrapper's default of `tie_word_embeddings`, if it differs from the text model's. */
  readonly wrapperTied?: boolean;
  /** The class that loads the wrapper, if `AutoModelForCausalLM` does not. */
  readonly wrapperClass?: string;
  /** Whether `AutoModelForCausalLM` loads only the text model from the wrapper's checkpoint. */
  readonly wrapperLoadsAsText?: boolean;
  /** The module that holds everything but the head. Default: `model`. */
  readonly root?: string;
  /** Tokens that the published tokenizer has beyond the embedding, such as an image placeholder in a text-only model. */
  readonly extraTokens?: number;
  /** Last name components of persistent buffers, which are stored but never trained. */
  readonly buffers?: readonly string[];
  /** Modules that have a weight matrix but are no `nn.Linear`, so that LoRA cannot adapt them. */
  readonly notLinear?: readonly string[];
  /** The name of `lm_head` in checkpoints, if it differs. */
  readonly storedHead?: string;
}

/** The model types that the PyTorch engine builds with `transformers`, by the text model's `model_type`. */
export const MODEL_TYPES: ReadonlyMap<string, ModelType> = new Map(Object.entries(table));
