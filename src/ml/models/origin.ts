import type { ParameterArrays } from '../tensor/parameters.ts';
import { LazyArrays, type TensorSource } from '../tensor/tensor-source.ts';
import type { CheckpointLayout } from './checkpoint-layout.ts';
import type { LowRankUpdate } from './low-rank.ts';

/** Metadata of a base model that the exports of a fine-tuned model need. */
export interface Origin {
  /** Only for a `transformers` model. */
  readonly layout?: CheckpointLayout;
  /** Processor and SentencePiece files, by name. */
  readonly companions?: ReadonlyMap<string, Uint8Array>;
  /** The config.json of a classifier, with its labels. */
  readonly classifierConfig?: Readonly<Record<string, unknown>>;
  /** A classifier's integer tensors, which are saved again unchanged. */
  readonly constants?: ReadonlyMap<string, TensorSource>;
  /** Only if PEFT adapters are merged into the weights. */
  readonly adapters?: {
    /** Hub name or absolute folder of the model below all adapters. */
    readonly base: string;
    readonly changes: ReadonlyMap<string, Change>;
    /** The tokens whose rows were replaced in the embedding or the head, beyond `changes`. */
    readonly tokenIds: readonly number[];
  };
}

/** How a parameter differs from that of the model below all adapters. */
export type Change = readonly LowRankUpdate[] | 'replaced';

/** The weights of an opened model folder. They carry their origin, so a run can be saved after the folder has moved. */
export class OpenedArrays extends LazyArrays {
  readonly origin: Origin;

  constructor(sources: ReadonlyMap<string, TensorSource>, origin: Origin) {
    super(sources);
    this.origin = origin;
  }
}

export const originOf = (parameters: ParameterArrays | undefined): Origin =>
  parameters instanceof OpenedArrays ? parameters.origin : {};
