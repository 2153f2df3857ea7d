import { totalOf } from '../../src/energy/accounting/index.ts';
import type { Figure } from '../common/figures.ts';
import type { Trial } from './baseline.ts';
import type { IslandsRun } from './islands.ts';
import { estimate, pairedDifference, type Scores } from './scores.ts';

export interface Outcome {
  readonly commit: string;
  readonly run: IslandsRun;
  readonly baseline: Trial & { readonly examples: number };
  /** The trials that chose the baseline's learning rate. */
  readonly tuning: readonly Trial[];
  readonly scores: Readonly<Record<'base' | 'peft' | 'islands', Scores>>;
}

const figure = (id: string, value: number, unit: string, note: string): Figure => ({
  id: `flagship.${id}`,
  ...{ value, unit, target: null, met: null, note },
});
const sumOf = <T>(all: readonly T[], of: (each: T) => number): number => all.reduce((sum, each) => sum + of(each), 0);

/** Both gaps are positive if the islands' model is worse. @param isJudged false for a model that has no targets */
export function qualityFigures(scores: Outcome['scores'], isJudged: boolean): readonly Figure[] {
  const { peft, islands } = scores;
  const gap = (id: string, value: number, stderr: number, unit: string, what: string): Figure => ({
    ...figure(id, value, unit, `${what}; standard error ${stderr.toFixed(2)} over paired items, one seed`),
    ...(isJudged ? { target: '≤ 1', met: value <= 1 } : {}),
  });
  const score = pairedDifference(peft.accuracy, islands.accuracy);
  const loss = pairedDifference(islands.loss, peft.loss);
  const percent = 100 / estimate(peft.loss).mean;
  return [
    gap('score-gap', score.mean, score.stderr, 'points', "PEFT's accuracy minus the islands'"),
    gap('loss-gap', percent * loss.mean, percent * loss.stderr, '%', "the islands' test loss above PEFT's"),
    ...Object.entries(scores).flatMap(([name, { accuracy, loss }]) => {
      const { mean, stderr } = estimate(accuracy);
      return [
        figure(`score.${name}`, mean, '%', `accuracy on ${accuracy.length} items; standard error ${stderr.toFixed(2)}`),
        figure(`loss.${name}`, estimate(loss).mean, 'nats', 'test loss of the correct category'),
      ];
    }),
  ];
}

export function costFigures({ commit, run, baseline, tuning }: Outcome): readonly Figure[] {
  const { job, summary, homes, killed } = run;
  const rates = tuning.toSorted((a, b) => a.rate - b.rate).map((t) => `${t.rate}: ${t.validationLoss.toFixed(3)}`);
  const cpuS = sumOf(summary.islandDetails, ({ cpuS }) => cpuS);
  const { wattsPerCore } = job.energy;
  const assumed = `CPU time at an assumed ${wattsPerCore} W per core`;
  const homesWh = sumOf(homes, ({ computeWh }) => totalOf(computeWh));
  const hours = homes.map(({ home, trainedHours }) => `${home} ${trainedHours.toFixed(0)} h`).join(', ');
  const death = killed === undefined ? 'none killed' : `${killed.island} killed after step ${killed.afterStep}`;
  return [
    figure('examples.islands', run.examples, 'examples', `merged; ${death}; commit ${commit.slice(0, 8)}`),
    figure('examples.peft', baseline.examples, 'examples', baseline.versions),
    figure('rate.peft', baseline.rate, '', `validation loss of the trials: ${rates.join(', ')}`),
    figure('bytes.training', run.trainingBytes / job.islands / 1e6, 'MB', 'per island, sent and received'),
    figure('bytes.setup', run.setupBytes / job.islands / 1e6, 'MB', 'per island, before training: the base model'),
    figure('time.islands', run.elapsedMs / 1000, 's', `with download and nights; interruptions: ${run.interruptions}`),
    figure('time.peft', baseline.wallS, 's', 'training steps alone, one thread'),
    figure('cpu.islands', cpuS, 's', 'all islands, with start-up and validation'),
    figure(
      'cpu.peft',
      baseline.cpuS,
      's',
      `training steps alone; the trials took ${sumOf(tuning, (t) => t.cpuS).toFixed(0)} s in all`,
    ),
    figure('energy.islands', (cpuS * wattsPerCore) / 3600, 'Wh', assumed),
    figure('energy.peft', (baseline.cpuS * wattsPerCore) / 3600, 'Wh', assumed),
    figure(
      'energy.solar-share',
      100 * (1 - sumOf(homes, ({ computeWh }) => computeWh.grid) / homesWh),
      '%',
      `from panels or batteries in the simulated homes, which trained for: ${hours}`,
    ),
  ];
}
