/** Facts about a run besides its file. A default that lacks its facts gets a value for a typical run. */
export interface Facts {
  /** The hidden size of the base model. */
  readonly width?: number | undefined;
  readonly contextLength?: number | undefined;
  readonly data?: DataFacts | undefined;
  /** A run that has begun keeps its settings. Only `stop.epochs`, which the user may have added, is converted. */
  readonly hasBegun?: boolean;
  /** False rules out 2-bit updates, for a simulation that does not know the model's architecture. */
  readonly twoBits?: boolean | undefined;
}

export interface DataFacts {
  /** Tokens or examples. `validation` counts a whole record as `context` tokens, like `evaluation.tokens`. */
  readonly training: number;
  readonly validation: number;
  /** The tokens or examples that count toward the loss. */
  readonly targets: { readonly perStep: number; readonly perEpoch: number };
  readonly isStreamed?: boolean;
  readonly task?: 'classification' | 'regression' | undefined;
  /** The sequence length of a pretrained classifier. */
  readonly context?: number | undefined;
  /** How the text was split and cut into sequences, which had to be decided before it could be counted. */
  readonly text?: { context: number; packing: boolean; heldOut: number; validationTokens: number } | undefined;
}
