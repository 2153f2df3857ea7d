import type { ColumnReading } from '../../data/tables/infer-layout.ts';
import type { Document } from '../../data/text/corpus.ts';
import type { DataSizes } from '../../ml/layout/layout.ts';
import type { Preparation } from '../loading/preparation.ts';
import type { RecordSurvey } from './record-survey.ts';

/** Number of loss targets in one epoch, and on average in one step of one island. */
export interface Targets {
  readonly perEpoch: number;
  readonly perStep: number;
  /** Set if the steps in an epoch are extrapolated from a part of the data. */
  readonly isEstimated?: true;
}

/** The host's summary of a run's data, before any island joins. */
export interface DataSummary {
  readonly preparation: Preparation;
  readonly sizes: DataSizes;
  /** Training and validation size, in tokens or examples. For a long text, both are estimated from a sample. */
  readonly training: number;
  readonly heldOut: number;
  /** How many tokens count toward the loss. Prompts and padding are excluded. */
  readonly targets: Targets;
  /** The count and lengths of the records. Undefined for plain text, tables and images. */
  readonly records?: RecordSurvey | undefined;
  /** The token ids in a sample of the training text. */
  readonly tokenIds?: ReadonlySet<number>;
  /** The first words of the validation text: the default prompt for samples. */
  readonly opening?: string;
  /** Whether `opening` is a user message of a conversation. */
  readonly isChat?: boolean;
  /** The first records that have a prompt, to check at the run's end that the model ends its answers. */
  readonly answeredRecords?: readonly Document[];
  /** Warnings about the data, for the user. */
  readonly notices: readonly string[];
  /** How each table column was read. Only set for a new run. */
  readonly readings?: readonly ColumnReading[] | undefined;
}
