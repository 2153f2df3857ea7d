/**
 * `npm run bench gap`: the test loss of changing islands with the default settings, over that of one island with a tuned
 * learning rate, at equal tokens. The production code trains in virtual time. Defaults are chosen on the `tuning` half of
 * the tasks, and reported on the `held-out` half.
 */
import path from 'node:path';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';
import { type Figure, publish } from '../common/figures.ts';
import { type BenchOptions, chosen } from '../common/sections.ts';
import { WorkerPool } from '../common/worker-pool.ts';
import { CORPUS, prepareCorpus } from '../pretraining/corpus.ts';
import { hashOfFiles, productVersion } from '../race/workspace.ts';
import type { Run, RunResult } from './run.ts';
import { type Comparison, Suite } from './suite.ts';
import { FULL, HALVES, SHORT, TASKS, TEXTS } from './tasks.ts';

interface GapOptions extends BenchOptions {
  readonly set: readonly string[];
  /** The version of the sources whose stored baselines are used. Default: the current one. */
  readonly baselines: string | undefined;
  readonly oneSeed: boolean;
}

const MAX_GAP_PERCENT = { mean: 1, worst: 2.5 };
/** The benchmark's own files that decide a run's result. */
const OWN_FILES = ['run.ts', '../scaling/simulated-run.ts'].map((file) => path.join(import.meta.dirname, file));

export async function gap({ short, json, only, set, baselines, oneSeed }: GapOptions): Promise<boolean> {
  const startedAt = new Date();
  if (chosen([...HALVES.map((id) => ({ id })), ...TASKS], only) === undefined) return false;
  const tasks = TASKS.filter(({ id, half }) => only.length === 0 || only.includes(id) || only.includes(half));
  await prepareCorpus(CORPUS, Object.values(TEXTS).flat());
  const version = `${productVersion()}-${hashOfFiles(OWN_FILES).slice(0, 4)}`;
  const baselineVersion = baselines ?? version;
  const cache = path.join(PACKAGE_FOLDER, '.heliotrope/bench/gap');
  console.error(`Finished runs are reused from ${cache}.`);
  console.error(`After a change that leaves one island's training alone, add --baselines ${baselineVersion}.`);
  const pool = new WorkerPool<Run, RunResult>(path.join(import.meta.dirname, 'worker.ts'));
  const suite = new Suite({
    ...{ size: short ? SHORT : FULL, seeds: oneSeed ? [1] : [1, 2], set },
    ...{ corpus: CORPUS, cache, version, baselineVersion, train: (run) => pool.run(run) },
  });
  const settled = await Promise.all(
    tasks.map((task) => suite.compare(task).catch((error: Error) => console.error(`${task.id}: ${error.message}`))),
  );
  await pool.close();
  const done = settled.filter((each) => each !== undefined);
  // An override can turn a default feature off, which the product reports in a notice.
  const notices = done.flatMap(({ pairs }) => pairs[0]!.changing.notices);
  if (set.length > 0) for (const notice of new Set(notices)) console.error(`Notice: ${notice}`);
  publish('gap', startedAt, figuresOf(done), json);
  return done.length === tasks.length;
}

const mean = (values: readonly number[]): number => values.reduce((sum, value) => sum + value, 0) / values.length;
const percentOver = (own: RunResult, other: RunResult): number => 100 * (own.testLoss / other.testLoss - 1);
const gapOf = ({ pairs }: Comparison): number => mean(pairs.map(({ changing, alone }) => percentOver(changing, alone)));

/** A half has a mean and a worst gap only if all of its tasks were measured. */
export function figuresOf(comparisons: readonly Comparison[]): readonly Figure[] {
  const halves = HALVES.flatMap((half) => {
    const gaps = comparisons.filter(({ task }) => task.half === half).map(gapOf);
    if (gaps.length < TASKS.filter((task) => task.half === half).length) return [];
    return (['mean', 'worst'] as const).map((name): Figure => {
      const value = name === 'mean' ? mean(gaps) : Math.max(...gaps);
      const max = MAX_GAP_PERCENT[name];
      const verdict = half === 'held-out' ? { target: `≤ ${max}`, met: value <= max } : { target: null, met: null };
      return { id: `gap.${half}.${name}`, value, unit: '%', ...verdict, note: `of ${gaps.length} tasks` };
    });
  });
  return [...comparisons.flatMap(taskFigures), ...halves];
}

function taskFigures(comparison: Comparison): readonly Figure[] {
  const { task, pairs, untuned, atTunedRate } = comparison;
  const first = pairs[0]!;
  const bySeed = (text: (islands: RunResult, alone: RunResult) => string): string =>
    pairs.map(({ changing, alone }) => text(changing, alone)).join('; ');
  const figure = (name: string, value: number, unit: string, note: string): Figure => ({
    ...{ id: `gap.${task.half}.${task.id}${name}`, value, unit, note },
    ...{ target: null, met: null },
  });
  return [
    figure(
      '',
      gapOf(comparison),
      '%',
      bySeed((a, b) => `${percentOver(a, b).toFixed(2)} % (${a.testLoss.toFixed(4)} against ${b.testLoss.toFixed(4)})`),
    ),
    figure(
      '.traffic',
      mean(pairs.map(({ changing }) => changing.bytes / 1e6)),
      'MB',
      bySeed(({ bytes, merges, crashes, durationS }) => {
        const sizes = `${merges.length} merges of ${mean(merges).toFixed(1)} islands`;
        return `${(bytes / 1e6).toFixed(1)} MB, ${sizes}, ${crashes} crashes, ${durationS.toFixed(0)} simulated s`;
      }),
    ),
    figure(
      '.untuned-baseline',
      percentOver(untuned, first.alone),
      '%',
      `one island at ${untuned.inner.rate} over ${first.alone.inner.rate}, first seed; islands use ${first.changing.inner.rate}`,
    ),
    ...(atTunedRate === undefined
      ? []
      : [
          figure(
            '.same-rate',
            mean(atTunedRate.map((islands, i) => percentOver(islands, pairs[i]!.alone))),
            '%',
            `islands at the baseline's learning rate, ${first.alone.inner.rate}`,
          ),
        ]),
  ];
}
