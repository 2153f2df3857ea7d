import type { Figure } from '../common/figures.ts';

export interface Options {
  readonly short: boolean;
}

/** A part of the planet benchmark, selected with `--only`. */
export interface Section {
  readonly id: string;
  readonly figures: (options: Options) => Promise<readonly Figure[]>;
}
