import type { Figure } from '../common/figures.ts';

export interface Options {
  /** Folder with real traces, if given. */
  readonly data: string | undefined;
  readonly short: boolean;
}

/** A part of the energy benchmark, selected with `--only`. */
export interface Section {
  readonly id: string;
  readonly figures: (options: Options) => Promise<readonly Figure[]>;
}
