/** Commands of earlier releases: sections that `bench race` has replaced, and benchmarks that were removed. */
import { readFileSync } from 'node:fs';
import { writeFileAtomic } from '../../src/util/files.ts';
import type { Figure } from './figures.ts';
import type { BenchOptions } from './sections.ts';

type Bench = (options: BenchOptions) => Promise<boolean>;

/** By `BENCH SECTION`: the race's section, the earlier figure's id, and the ids that replace it. */
const REPLACED: ReadonlyMap<string, readonly [section: string, earlier: string, current: string]> = new Map([
  ['scaling wall-time', ['speedup-lora', 'scaling.wall-time.2', 'race.speedup-lora']],
  ['scaling tiny-wall-time', ['speedup', 'scaling.tiny-wall-time.2', 'race.speedup']],
  [
    'torch torchft',
    [
      'torchft',
      'torch.torchft.*.loss-over-torchft',
      'race.pretraining.heliotrope.loss and race.pretraining.torchft.loss',
    ],
  ],
]);

/** What to use instead of each removed benchmark. Version 0.6.0 has them all. */
const REMOVED: ReadonlyMap<string, string | null> = new Map([
  ['delivery', null],
  ['finetune', 'gap -- --set inner.learningRate=RATE'],
  ['hospital', null],
  ['market', 'community'],
  ['quality --rule', 'gap -- --set outer.averaging=NAME'],
  ['rates', null],
  ['robust', null],
  ['sampling', null],
  ['sft', 'race -- --only readme'],
  ['torch', 'clusters'],
]);

/** A stand-in that explains the removal and fails; undefined if `name` was not removed. */
export function removedBench(name: string): Bench | undefined {
  const closest = REMOVED.get(name);
  if (closest === undefined) return undefined;
  return async () => {
    console.error(`The benchmark "${name}" was removed. To run it, check out version 0.6.0 (commit 220cc912).`);
    if (closest !== null) console.error(`The closest current one is: npm run bench ${closest}`);
    return false;
  };
}

/** Runs a benchmark, and the race for those of the selected sections that it has replaced. */
export async function runWithRace(name: string, bench: Bench, race: Bench, options: BenchOptions): Promise<boolean> {
  const { only, json } = options;
  const own = only.filter((part) => !REPLACED.has(`${name} ${part}`));
  const replaced = only.map((part) => REPLACED.get(`${name} ${part}`)).filter((each) => each !== undefined);
  const raced = replaced.map(([section]) => section);
  if (raced.length === 0) return bench(options);
  for (const [, earlier, current] of replaced) console.error(`${earlier} is replaced by ${current}.`);
  console.error(`The race measures this by another method: npm run bench race -- --only ${raced.join(' --only ')}`);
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
