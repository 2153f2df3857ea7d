import type { TimeUnit } from '../arrow-durations.ts';

export type { TimeUnit };

/** A column is numeric, or categorical and one-hot encoded. */
export type Column =
  | {
      readonly name: string;
      readonly kind: 'number';
      /** Replaces a missing value: the mean of the training rows of the host's table. */
      readonly fill?: number;
      /** The cells are dates, and the number is days since 1970. */
      readonly date?: true;
      /** For a date column: the latest year that a two-digit year can mean. Default: 2068. */
      readonly maxYear?: number;
      /** The cells are durations or times of day, read as seconds. The value says what 12:30 means. */
      readonly clock?: 'h:mm' | 'm:ss';
      /** The unit that follows each number in the cells, such as kg. */
      readonly unit?: string;
      /** The unit of the host's Parquet durations or times of day. Other files are converted to it. */
      readonly timeUnit?: TimeUnit;
      /** The host's cells are booleans, read as 0 and 1. */
      readonly boolean?: true;
      /** The currency or percent sign in the host's table. */
      readonly symbol?: string;
      /** A cell that is not a number counts as missing. */
      readonly lenient?: true;
      /** Marks a missing-value indicator, which is not in the file: 1 where the named, preceding column is empty. */
      readonly indicates?: string;
    }
  | {
      readonly name: string;
      readonly kind: 'category';
      readonly values: readonly string[];
      /** Category spellings are matched exactly (no case folding), and only an empty cell counts as missing. */
      readonly exact?: true;
      /** The column has more categories than `values`, which lists only the most frequent ones. */
      readonly open?: true;
      /** The class labels are numbers, so a cell such as "-" counts as missing rather than as a class. */
      readonly numbered?: true;
    };

/** How to read numbers and dates that a file leaves ambiguous. */
export interface TableFormat {
  /** Refuses lost rows, and numbers whose meaning is in doubt. Runs up to version 0.7.0 keep reading them. */
  readonly strict?: true;
  readonly decimal?: '.' | ',' | undefined;
  /** The decimal mark of the host's table, used for files that do not reveal their own, such as a single new row. */
  readonly hostDecimal?: '.' | ',' | undefined;
  /** The separator of the host's table. Both decimal marks apply only to files with this separator. */
  readonly separator?: string | undefined;
  readonly dateOrder?: 'day-first' | 'month-first' | undefined;
}

/** How a table is encoded. It is fixed when a run starts, so that all islands produce the same features. */
export interface TableLayout {
  /** Layout version. Absent in layouts written by the first release. */
  readonly version?: 2;
  readonly format?: TableFormat;
  readonly features: readonly Column[];
  /** The target columns: one categorical column for classification, or numeric ones for regression. */
  readonly targets: readonly Column[];
}
