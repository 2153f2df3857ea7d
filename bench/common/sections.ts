import { type Figure, publish } from './figures.ts';

/** The command line of `npm run bench`, as every benchmark receives it. */
export interface BenchOptions {
  readonly short: boolean;
  /** File for the figures as JSON. */
  readonly json: string | undefined;
  /** Sections to run; all if empty. */
  readonly only: readonly string[];
  /** Folder with real energy traces. */
  readonly data: string | undefined;
}

/** A part of a benchmark, selected with `--only`. */
export interface Section {
  readonly id: string;
  readonly figures: (options: BenchOptions) => Promise<readonly Figure[]>;
}

/**
 * The sections selected by `--only`, or all if it is empty.
 * @returns undefined after printing an error for an unknown name
 */
export function chosen<Named extends { readonly id: string }>(
  sections: readonly Named[],
  only: readonly string[],
): readonly Named[] | undefined {
  const known = sections.map(({ id }) => id);
  const unknown = only.filter((id) => !known.includes(id));
  if (unknown.length === 0) return sections.filter(({ id }) => only.length === 0 || only.includes(id));
  console.error(`Unknown section ${unknown.join(', ')}: --only takes ${known.join(', ')}.`);
  return undefined;
}

/** Measures the selected sections in turn and publishes their figures. @returns false if a name is unknown */
export async function runSections(bench: string, all: readonly Section[], options: BenchOptions): Promise<boolean> {
  const startedAt = new Date();
  const sections = chosen(all, options.only);
  if (sections === undefined) return false;
  const figures: Figure[] = [];
  for (const section of sections) {
    console.error(`${section.id} …`);
    figures.push(...(await section.figures(options)));
  }
  publish(bench, startedAt, figures, options.json);
  return true;
}
