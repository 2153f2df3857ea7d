import path from 'node:path';
import { makeFolder } from '../../src/util/files.ts';
import { publish } from '../common/figures.ts';
import { type BenchOptions, chosen } from '../common/sections.ts';
import { sections } from './plan.ts';
import { Results, runTrials } from './pool.ts';
import { figuresOf, readPage, writeReport } from './report.ts';
import type { Trial } from './trial.ts';

interface QualityOptions extends BenchOptions {
  /** Regular expression for row names; all rows if undefined. */
  readonly row: string | undefined;
  /** Run only the first seed of each row. */
  readonly oneSeed: boolean;
}

/**
 * Training quality: compares every setting with synchronous data-parallel training, by the method that
 * heads its report in runs/quality/. Results are cached, so an interrupted run resumes.
 */
export async function quality({ short, json, only, row, oneSeed }: QualityOptions): Promise<boolean> {
  const startedAt = new Date();
  const root = path.resolve(import.meta.dirname, '../..');
  const all = sections(short);
  const plan = chosen(all, only);
  if (plan === undefined) return false;
  const results = new Results(path.join(root, 'runs/quality/results.jsonl'));
  const trials = new Map<string, Trial>();
  // Order trials by seed, so that every section has a result early.
  const seedCount = oneSeed ? 1 : Math.max(0, ...plan.map(({ seeds }) => seeds.length));
  for (let i = 0; i < seedCount; i++) {
    for (const { seeds, rows: planned } of plan) {
      const rows = planned.filter(({ name }) => row === undefined || new RegExp(row).test(name));
      const seed = seeds[i];
      if (seed === undefined) continue;
      for (const { trial } of rows) trials.set(JSON.stringify({ ...trial, seed }), { ...trial, seed });
    }
  }
  const open = [...trials.values()].filter((trial) => results.of(trial) === undefined);
  console.error(`${trials.size} runs, ${trials.size - open.length} cached.`);
  let done = 0;
  await runTrials(open, (trial, outcome) => {
    done++;
    const label = `${trial.who} ${trial.islands} ${trial.model} ${trial.steps} seed ${trial.seed}`;
    if ('error' in outcome) return console.error(`${done}/${open.length} ${label}: ${outcome.error}`);
    results.keep(trial, outcome);
    console.error(`${done}/${open.length} ${label}: ${outcome.test.toFixed(4)} in ${outcome.wallS.toFixed(0)} s`);
  });
  const folder = path.join(root, short ? 'runs/quality/short' : 'runs/quality');
  makeFolder(folder);
  const page = readPage(folder);
  writeReport(folder, all, results, page);
  publish('quality', startedAt, figuresOf(all, results, page), json);
  console.error(`Tables and plots: ${path.relative(process.cwd(), path.join(folder, 'quality.md'))}`);
  return true;
}
