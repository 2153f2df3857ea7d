/** The pay of honest bfloat16 islands on long rows and on MoE models: real gradients, in simulated jobs. */
import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import type { RecomputedGradient } from '../../src/coordinator/run/verification/steps/gradient-engine.ts';
import { type GradientJudgement, judgeGradient } from '../../src/coordinator/run/verification/steps/judge-gradient.ts';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';
import type { Figure } from '../common/figures.ts';
import { distanceFigure } from './checks.ts';
import { Gradients, type Study } from './gradients.ts';
import { JOBS } from './jobs.ts';
import { DECLARED, detection, simulationsOf } from './strategies.ts';
import { LONG_ROWS, TINY_MOE, TRAINED_MOE } from './studies.ts';
import { CACHE } from './workbench.ts';

interface MeasuredRow {
  readonly claimed: Pick<RecomputedGradient, 'gradient'>;
  readonly recomputed: RecomputedGradient;
}

const SHORT_ROWS = 4;
const MOE_TEXT = path.join(PACKAGE_FOLDER, 'data', TINY_MOE.text);

function runScript(python: string, script: string, ...args: readonly string[]): void {
  execFileSync(python, ['-B', path.join(import.meta.dirname, script), ...args], { stdio: ['ignore', 2, 2] });
}

async function measureStudy(study: Study, python: string, maxRows: number): Promise<readonly MeasuredRow[]> {
  const [gradients, rows] = [new Gradients(study, python), [...study.rows.keys()].slice(0, maxRows)];
  const recomputed = await gradients.recomputed(DECLARED.bfloat16, rows);
  const island = { ...DECLARED.bfloat16, env: { BENCH_FAST_BFLOAT16: '1' } };
  const claimed = await gradients.claimed('pytorch-bfloat16', island, rows).finally(() => gradients.release());
  return rows.map((row) => ({ claimed: claimed[row]!, recomputed: recomputed[row]! }));
}

function measureTrainedMoe(python: string): readonly MeasuredRow[] {
  const file = path.join(CACHE, 'trained-moe.jsonl');
  const lines = (): string[] => (existsSync(file) ? readFileSync(file, 'utf8').split('\n').slice(0, -1) : []);
  const { base, rows } = TRAINED_MOE;
  if (lines().length < rows) runScript(python, 'trained_moe.py', base, MOE_TEXT, file, `${rows}`);
  return lines().map((line) =>
    JSON.parse(line, (key, value) => (key === 'gradient' ? Float32Array.from(value) : value)),
  );
}

/** The mean percentage of a whole job that is paid, in the worst job. Each check draws one of `checks`. */
export function paidPercent(checks: readonly GradientJudgement[], lives: number): number {
  const shares = JOBS.flatMap((job) =>
    simulationsOf(job).map((simulation) => {
      const strategy = { shortcut: { id: 'honest', saved: 0, checks }, stays: [[{ steps: job.steps, faked: 1 }]] };
      const paid = Array.from({ length: lives }, () => simulation.live(strategy).paid);
      return paid.reduce((sum, steps) => sum + steps) / (lives * job.steps);
    }),
  );
  return 100 * Math.min(...shares);
}

export async function honestPay(python: string, short: boolean, lives: number): Promise<readonly Figure[]> {
  if (!existsSync(path.join(TINY_MOE.base, 'tokenizer.json')))
    runScript(python, 'tiny_moe.py', MOE_TEXT, TINY_MOE.base);
  const maxRows = short ? SHORT_ROWS : Number.POSITIVE_INFINITY;
  const studies = [
    { id: LONG_ROWS.id, hasExperts: false, rows: await measureStudy(LONG_ROWS, python, maxRows) },
    { id: TINY_MOE.id, hasExperts: true, rows: await measureStudy(TINY_MOE, python, maxRows) },
    ...(short ? [] : [{ id: 'trained-moe', hasExperts: true, rows: measureTrainedMoe(python) }]),
  ];
  const figures = studies.map(({ id, hasExperts, rows }): readonly Figure[] => {
    const judged = (shift: number): GradientJudgement[] =>
      rows.map(({ recomputed }, i) =>
        judgeGradient(rows.at(i - shift)!.claimed.gradient, recomputed, DECLARED.bfloat16, hasExperts),
      );
    const [copied] = detection([{ id: 'copied', saved: 1, judged: () => judged(1) }], lives);
    const untargeted = { unit: '%', target: null, met: null };
    return [
      {
        ...untargeted,
        id: `verification.honest-pay.${id}`,
        value: paidPercent(judged(0), lives),
        note: `${rows.length} rows`,
      },
      distanceFigure(`honest.${id}`, judged(0)),
      { ...copied!, ...untargeted, id: `verification.detection.${id}` },
      distanceFigure(`copied.${id}`, judged(1)),
    ];
  });
  const value = Math.min(...figures.map(([pay]) => pay!.value));
  const note = 'measured gradients in simulated jobs; the worst model and job';
  return [
    { id: 'verification.honest-pay', value, unit: '%', target: '≥ 99', met: value >= 99, note },
    ...figures.flat(),
  ];
}
