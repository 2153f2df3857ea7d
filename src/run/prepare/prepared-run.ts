import type { ExplainedDefault } from '../../config/resolve.ts';
import type { Tokenizer } from '../../data/tokenizer.ts';
import type { Preparation } from '../../data-loading/preparation.ts';
import type { ModelConfig } from '../../ml/models/model.ts';
import type { LazyArrays } from '../../ml/tensor/tensor-source.ts';
import type { Fragment } from '../../outer/fragments/fragments.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import type { DataSummary, Targets } from '../data/data-summary.ts';

/** Everything about a run that is fixed before the first island joins. */
export interface PreparedRun {
  readonly job: Job;
  readonly dataFolder: string;
  /** Null for an external (PyTorch) model. */
  readonly model: ModelConfig | null;
  readonly preparation: Preparation | { readonly kind: 'external' };
  /** Only for language models. */
  readonly tokenizer: Tokenizer | undefined;
  /** The base model's weights, if there is one. Its files stay open until `close`. */
  readonly base: LazyArrays | undefined;
  readonly close?: (() => void) | undefined;
  /** Set on a host that serves others, whose main thread must not read the run's data. */
  readonly isSubmitted?: true;
  /** Companion files of an external model, which are copied to the result. */
  readonly beside?: ReadonlyMap<string, Uint8Array>;
  readonly fragments: readonly Fragment[];
  /** The number of all parameters, and of those that islands train jointly. */
  readonly parameterCount: number;
  readonly trainedCount: number;
  /** Training and held-out tokens (or examples). For a long text, estimated from a sample. */
  readonly trainingTokens: number;
  readonly heldOutTokens: number;
  /** Number and lengths of the text records, if the data are records. */
  readonly records?: DataSummary['records'];
  readonly answeredRecords?: DataSummary['answeredRecords'];
  /** For a new run whose settings follow from its data: a line that names them. */
  readonly chosen?: string;
  /** Notices about features that the keys of a new run's file have turned off or selected. */
  readonly keyEffects?: readonly string[];
  /** Notices about defaults that the user may not expect. */
  readonly notices: readonly string[];
}

/** A run with a built-in model, which this package's islands can train. */
export interface BuiltinRun extends PreparedRun {
  readonly model: ModelConfig;
  readonly preparation: Preparation;
  readonly targets: Targets;
  /** How each table column was parsed. Only for a new run. */
  readonly readings?: DataSummary['readings'];
  /** The settings that the file of a new run leaves open, and why they got their values. */
  readonly defaults?: readonly ExplainedDefault[];
}
