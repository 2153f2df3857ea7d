/** Keeps the commands of sections working that `bench race` has replaced. */
import { readFileSync } from 'node:fs';
import { writeFileAtomic } from '../../src/util/files.ts';
import type { Figure } from './figures.ts';
import type { BenchOptions } from './sections.ts';

type Bench = (options: BenchOptions) => Promise<boolean>;

/** The race's section, by `BENCH SECTION`. */
const REPLACED: ReadonlyMap<string, string> = new Map([
  ['scaling wall-time', 'speedup-lora'],
  ['scaling tiny-wall-time', 'speedup'],
  ['torch torchft', 'torchft'],
]);

/** Runs a benchmark, and the race for those of the selected sections that it has replaced. */
export async function runWithRace(name: string, bench: Bench, race: Bench, options: BenchOptions): Promise<boolean> {
  const { only, json } = options;
  const own = only.filter((part) => !REPLACED.has(`${name} ${part}`));
  const raced = only.flatMap((part) => REPLACED.get(`${name} ${part}`) ?? []);
  if (raced.length === 0) return bench(options);
  console.error(
    `The race measures this, under its own figure ids: npm run bench race -- --only ${raced.join(' --only ')}`,
  );
  if (own.length === 0) return race({ ...options, only: raced });
  if (!(await bench({ ...options, only: own }))) return false;
  const read = (file: string): { readonly figures: readonly Figure[] } => JSON.parse(readFileSync(file, 'utf8'));
  const first = json === undefined ? undefined : read(json);
  if (!(await race({ ...options, only: raced }))) return false;
  if (json !== undefined) {
    const figures = [...first!.figures, ...read(json).figures];
    writeFileAtomic(json, `${JSON.stringify({ ...first, figures }, null, 2)}\n`);
  }
  return true;
}
