import type { ColumnReading } from '../../data/tables/infer-layout.ts';
import type { DataSizes } from '../../island/core/layout.ts';
import type { Preparation } from '../../island/node/data/preparation.ts';

/** Targets of the loss in all training data, and on average in one step of one island. */
export interface Targets {
  readonly perEpoch: number;
  readonly perStep: number;
}

/** What the coordinator knows of its data before the first island comes. */
export interface DataSummary {
  readonly preparation: Preparation;
  readonly sizes: DataSizes;
  /** Tokens or examples to train on, of text estimated from a part of it, and how many are held out at least. */
  readonly training: number;
  readonly heldOut: number;
  /** What the loss counts of them: prompts and padding are no targets. */
  readonly targets: Targets;
  /** Of text: the first words of what is held out. */
  readonly opening?: string;
  /** Whether that is a question in a conversation. */
  readonly isChat?: boolean;
  /** What the user may not expect of these data. */
  readonly notices: readonly string[];
  /** Of a new run's table: how each column was read. */
  readonly readings?: readonly ColumnReading[] | undefined;
}
