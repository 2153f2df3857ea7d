import path from 'node:path';
import { publish } from '../common/figures.ts';
import { type BenchOptions, chosen } from '../common/sections.ts';
import { sections } from './plan.ts';
import { Results, runTrials } from './pool.ts';
import { figuresOf } from './report.ts';
import type { Trial } from './trial.ts';

interface QualityOptions extends BenchOptions {
  /** Regular expression for row names; all rows if undefined. */
  readonly row: string | undefined;
  /** Run only the first seed of each row. */
  readonly oneSeed: boolean;
}

/**
 * Training quality: compares M equal islands with synchronous data-parallel training on M times the batch size, with the
 * same steps, tokens and initial weights. The method is in docs/results/training.md#quality. Results are cached, so an
 * interrupted run resumes; delete runs/quality/ after changing the product.
 */
export async function quality({ short, json, only, row, oneSeed }: QualityOptions): Promise<boolean> {
  const startedAt = new Date();
  const root = path.resolve(import.meta.dirname, '../..');
  const plan = chosen(sections(short), only);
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
  console.error(
    `${plan.map(({ title }) => title).join('\n')}\n${trials.size} runs, ${trials.size - open.length} cached.`,
  );
  let done = 0;
  await runTrials(open, (trial, outcome) => {
    done++;
    const label = `${trial.who} ${trial.islands} ${trial.model} ${trial.steps} seed ${trial.seed}`;
    if ('error' in outcome) return console.error(`${done}/${open.length} ${label}: ${outcome.error}`);
    results.keep(trial, outcome);
    console.error(`${done}/${open.length} ${label}: ${outcome.test.toFixed(4)} in ${outcome.wallS.toFixed(0)} s`);
  });
  publish('quality', startedAt, figuresOf(plan, results), json);
  return true;
}
