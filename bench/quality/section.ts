import type { Trial } from './trial.ts';

/** The quality benchmark consists of sections of rows. A row is one setting, run with several seeds. */

export interface Row {
  readonly name: string;
  /** Name of the baseline row, if it differs from the section's. */
  readonly beside?: string;
  /** Name of a second baseline row. */
  readonly alsoBeside?: string;
  /** Maximum gap to the baseline, in percent. */
  readonly target?: number;
  readonly trial: Omit<Trial, 'seed'>;
}

export interface Section {
  readonly id: string;
  readonly title: string;
  /** Name of the baseline row. */
  readonly baseline?: string;
  readonly seeds: readonly number[];
  readonly rows: readonly Row[];
}

/** A section with three seeds by default. */
export const effect = (id: string, title: string, rows: readonly Row[], rest: Partial<Section> = {}): Section => ({
  id,
  title,
  seeds: [1, 2, 3],
  rows,
  ...rest,
});
