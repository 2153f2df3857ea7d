import type { Trial } from './trial.ts';

/** What the quality benchmark runs: sections of rows, each row one setting with several seeds. */

export interface Row {
  readonly name: string;
  /** For a plot: the row's place on the axis. */
  readonly x?: number;
  /** Its line, where the plot has several. */
  readonly line?: string;
  /** The row of the section that it is compared with, where that is another than the section's. */
  readonly beside?: string;
  /** A second one, which is told under the table. */
  readonly alsoBeside?: string;
  /** The largest gap that it is meant to have, in per cent. */
  readonly target?: number;
  readonly trial: Omit<Trial, 'seed'>;
}

export interface Section {
  readonly id: string;
  readonly title: string;
  /** What its rows are compared with: the name of one of them. */
  readonly baseline?: string;
  readonly axis?: { readonly label: string; readonly logarithmic?: boolean };
  /** Of the held-out text; the test half where it is left out. Whatever is chosen by a section is chosen by the other. */
  readonly half?: 'validation';
  readonly seeds: readonly number[];
  readonly rows: readonly Row[];
}

/** One whose rows are the means of three seeds. */
export const effect = (id: string, title: string, rows: readonly Row[], rest: Partial<Section> = {}): Section => ({
  id,
  title,
  seeds: [1, 2, 3],
  rows,
  ...rest,
});
