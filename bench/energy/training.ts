import { spawnSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { parse, stringify } from 'yaml';
import type { LiveRecord } from '../../src/report/records.ts';
import type { Summary } from '../../src/report/summary.ts';
import type { Figure } from '../common/figures.ts';
import type { Section } from '../common/sections.ts';

const ROOT = path.resolve(import.meta.dirname, '../..');
const TOKENS = 1_500_000;
const SEEDS = [1, 2, 3];

type Mode = 'sun' | 'always';

/** Trains the same number of tokens on five islands, once in simulated solar homes and once always on. */
export const training: Section = {
  id: 'training',
  figures: async ({ short }) => {
    const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-bench-sun-'));
    try {
      const seeds = short ? SEEDS.slice(0, 1) : SEEDS;
      const tokens = short ? TOKENS / 5 : TOKENS;
      const pairs = seeds.map((seed) => {
        const [sun, always] = (['sun', 'always'] as const).map((mode) => trained(folder, mode, seed, tokens));
        return { sun: sun!, always: always! };
      });
      const of = (mode: Mode, value: (outcome: Outcome) => number): number =>
        mean(pairs.map((pair) => value(pair[mode])));
      const loss = ({ validationLoss }: Outcome): number => validationLoss.after!;
      const gap = mean(pairs.map(({ sun, always }) => 100 * (loss(sun) / loss(always) - 1)));
      const gramsPerToken = ({ homes = [], merged }: Outcome): number =>
        homes.reduce((sum, { attributionalG }) => sum + attributionalG, 0) / merged;
      const note = `${pairs.length} seeds; ${pairs.map(({ sun, always }) => `${loss(sun).toFixed(4)} vs. ${loss(always).toFixed(4)}`).join('; ')}`;
      const figure = (
        id: string,
        value: number,
        unit: string,
        met: boolean | null,
        target: string | null,
        why: string,
      ): Figure => ({
        id: `energy.training.${id}`,
        value,
        unit,
        met,
        target,
        note: why,
      });
      return [
        figure('loss.sun', of('sun', loss), 'nats', null, null, `five homes, ${tokens} tokens merged`),
        figure('loss.always', of('always', loss), 'nats', null, null, 'the same islands, always on'),
        figure('loss.gap', gap, '%', gap <= 1, '≤ 1 %', note),
        figure(
          'goodput.sun',
          of('sun', goodput),
          '% of tokens',
          of('sun', goodput) >= 95,
          '≥ 95 %',
          'merged tokens / trained tokens',
        ),
        figure('goodput.always', of('always', goodput), '% of tokens', null, null, 'merged tokens / trained tokens'),
        figure(
          'carbon',
          100 * (1 - of('sun', gramsPerToken) / of('always', gramsPerToken)),
          '% less',
          null,
          null,
          'gCO2e per token, attributional, of the simulated homes',
        ),
        figure(
          'time',
          of('sun', ({ wallS }) => wallS) / of('always', ({ wallS }) => wallS),
          '×',
          null,
          null,
          'wall time relative to always on',
        ),
      ];
    } finally {
      rmSync(folder, { recursive: true, force: true });
    }
  },
};

const mean = (values: readonly number[]): number => values.reduce((a, b) => a + b, 0) / values.length;

/** A run's summary and its number of merged tokens. */
type Outcome = Summary & { readonly merged: number };

/** Merged tokens as a percentage of trained tokens. */
const goodput = ({ merged, tokens }: Outcome): number => (100 * merged) / tokens;

/** Runs `heliotrope train` and reads its output files. */
function trained(folder: string, mode: Mode, seed: number, tokens: number): Outcome {
  const name = `${mode}-${seed}`;
  const work = path.join(folder, name);
  mkdirSync(work);
  const run = parse(readFileSync(path.join(ROOT, 'examples/quickstart-sun.yaml'), 'utf8'));
  const homes = parse(readFileSync(path.join(ROOT, 'examples/homes.yaml'), 'utf8'));
  // Constant learning rate: the step count depends on how many islands are active, so a decay would differ between
  // modes.
  const inner = { ...run.inner, learningRate: 0.01, schedule: 'constant' };
  const job = {
    ...run,
    name,
    seed,
    inner,
    data: path.join(ROOT, 'data/austen/*.txt'),
    stop: { steps: 100_000, tokens },
  };
  if (mode === 'always') for (const home of homes.homes) home.policy = { mode: 'always' };
  writeFileSync(path.join(work, 'run.yaml'), stringify(job));
  writeFileSync(path.join(work, 'homes.yaml'), stringify(homes));
  const main = path.join(ROOT, 'src/cli/main.ts');
  const { status, stderr } = spawnSync(
    process.execPath,
    ['--disable-warning=ExperimentalWarning', main, 'train', 'run.yaml', '--homes', 'homes.yaml'],
    { cwd: work, encoding: 'utf8', env: { ...process.env, NO_COLOR: '1' } },
  );
  if (status !== 0) throw new Error(`${name} exited with ${status}:\n${stderr.slice(-2_000)}`);
  const read = (file: string): string => readFileSync(path.join(work, 'runs', name, file), 'utf8');
  const { outer } = parse(read('run.yaml')) as { outer: { fragments: number } };
  const merged = read('metrics.jsonl')
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line) as LiveRecord)
    .flatMap((record) => (record.kind === 'merge' ? record.contributions : []))
    .reduce((sum, contribution) => sum + contribution.tokens / outer.fragments, 0);
  return { ...(JSON.parse(read('summary.json')) as Summary), merged };
}
