/**
 * `npm run bench tables`: the default table model against scikit-learn's default HistGradientBoosting. Both get the
 * same 75 % of a table and are scored on the rest. Ours is `heliotrope train` and `heliotrope predict`.
 */
import { execFileSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { installScikitLearn } from '../../scripts/install/scikit-learn.mjs';
import { FigureCache } from '../common/figure-cache.ts';
import { type Figure, publish } from '../common/figures.ts';
import { type BenchOptions, chosen } from '../common/sections.ts';
import { fixedBinsLossRatio } from './federation.ts';

interface Table {
  readonly id: string;
  /** The R package that publishes the table, and its name there, in Vincent Arel-Bundock's Rdatasets. */
  readonly source: string;
  readonly target: string;
  readonly metric: 'auc' | 'rmse';
}

/** The defaults were tuned on other tables, and on diamonds, concrete, churn and one split of titanic. */
const TABLES: readonly Table[] = [
  { id: 'diamonds', source: 'ggplot2/diamonds', target: 'price', metric: 'rmse' },
  { id: 'titanic', source: 'carData/TitanicSurvival', target: 'survived', metric: 'auc' },
  { id: 'concrete', source: 'modeldata/concrete', target: 'compressive_strength', metric: 'rmse' },
  { id: 'churn', source: 'modeldata/mlc_churn', target: 'churn', metric: 'auc' },
  { id: 'houses', source: 'mosaicData/SaratogaHouses', target: 'price', metric: 'rmse' },
  { id: 'stackoverflow', source: 'modeldata/stackoverflow', target: 'Remote', metric: 'auc' },
  { id: 'college', source: 'ISLR/College', target: 'Private', metric: 'auc' },
  { id: 'arrests', source: 'carData/Arrests', target: 'released', metric: 'auc' },
];
const SEEDS = [1, 2, 3];
const MAX_RMSE_GAP_PERCENT = 10;
const COMMAND_TIMEOUT_MS = 1_800_000;
const ROOT = path.resolve(import.meta.dirname, '../..');
const REFERENCE = path.join(import.meta.dirname, 'reference.py');

const mean = (values: readonly number[]): number => values.reduce((sum, value) => sum + value, 0) / values.length;
const figure = (id: string, value: number, unit: string, note: string): Figure => ({
  id: `tables.${id}`,
  value,
  unit,
  target: null,
  met: null,
  note,
});

/** @returns our score and the baseline's, on the test rows of one split */
function measure(python: string, { id, source, target }: Table, seed: number): readonly Figure[] {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-tables-'));
  const env = { ...process.env, HELIOTROPE_HOME: path.join(folder, 'home') };
  const run = (program: string, ...args: readonly string[]): string =>
    execFileSync(program, args, { cwd: folder, env, encoding: 'utf8', stdio: 'pipe', timeout: COMMAND_TIMEOUT_MS });
  const cli = path.join(ROOT, 'src/cli/main.ts');
  try {
    run(python, REFERENCE, folder, source, target, String(seed));
    writeFileSync(path.join(folder, 'run.yaml'), `data: { table: ./train.csv, target: ${target} }\n`);
    run(process.execPath, cli, 'train', 'run.yaml');
    run(process.execPath, cli, 'predict', 'run', '--data', 'test.csv', '--out', 'predictions.csv');
    const scores = JSON.parse(run(python, REFERENCE, folder, target)) as Record<'ours' | 'baseline', number>;
    return (['ours', 'baseline'] as const).map((side) => figure(`${id}.${seed}.${side}`, scores[side], '', source));
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

/** One split of each table, with and without fixed bins. */
async function federationFigures(python: string, selected: readonly Table[]): Promise<readonly Figure[]> {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-tables-'));
  try {
    const figures: Figure[] = [];
    for (const { id, source, target } of selected) {
      execFileSync(python, [REFERENCE, folder, source, target, String(SEEDS[0])], { timeout: COMMAND_TIMEOUT_MS });
      const ratio = await fixedBinsLossRatio(folder, target);
      figures.push(figure(`${id}.fixed-bins`, 100 * (ratio - 1), '%', 'change of the validation loss; simulated'));
    }
    return figures;
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

/** `--short` measures one split of two tables. `--only federation` measures fixed bins instead. */
export async function tables({ short, only, json }: BenchOptions): Promise<boolean> {
  const startedAt = new Date();
  if (only.join() === 'federation') {
    const figures = await federationFigures(installScikitLearn(), short ? TABLES.slice(0, 2) : TABLES);
    publish('tables', startedAt, figures, json);
    return true;
  }
  const named = chosen(TABLES, only);
  if (named === undefined) return false;
  const selected = short && only.length === 0 ? named.slice(0, 2) : named;
  const seeds = short ? SEEDS.slice(0, 1) : SEEDS;
  const python = installScikitLearn();
  mkdirSync(path.join(ROOT, '.heliotrope'), { recursive: true });
  const cache = new FigureCache(path.join(ROOT, '.heliotrope/bench-tables.jsonl'));
  const splits: (readonly Figure[])[][] = selected.map(() => []);
  for (const seed of seeds)
    for (const [i, table] of selected.entries())
      splits[i]!.push(await cache.of(`${table.id} ${seed}`, async () => measure(python, table, seed)));
  const results = selected.map((table, i) => {
    const meanOf = (side: number): number => mean(splits[i]!.map((pair) => pair[side]!.value));
    return { ...table, ours: meanOf(0), baseline: meanOf(1) };
  });
  const figures = results.flatMap(({ id, source, metric, ours, baseline }) => [
    figure(`${id}.${metric}`, ours, '', `${source}; mean of ${seeds.length} of ${SEEDS.length} splits`),
    figure(`${id}.baseline-${metric}`, baseline, '', 'HistGradientBoosting'),
  ]);
  const aucGaps = results.filter(({ metric }) => metric === 'auc').map(({ ours, baseline }) => baseline - ours);
  if (aucGaps.length > 0) {
    const gap = figure('auc-gap', mean(aucGaps), 'AUC', `baseline minus ours, mean of ${aucGaps.length} tables`);
    figures.push({ ...gap, target: '≤ 0', met: gap.value <= 0 });
  }
  const [worst] = results
    .filter(({ metric }) => metric === 'rmse')
    .map(({ id, ours, baseline }) => figure('rmse-gap', 100 * (ours / baseline - 1), '%', `the worst table: ${id}`))
    .sort((a, b) => b.value - a.value);
  if (worst !== undefined)
    figures.push({ ...worst, target: `≤ ${MAX_RMSE_GAP_PERCENT} %`, met: worst.value <= MAX_RMSE_GAP_PERCENT });
  publish('tables', startedAt, figures, json);
  return true;
}
