/** Applies the host's judge to the measured gradients of honest islands and of shortcuts. */

import type { RecomputedGradient } from '../../src/coordinator/run/verification/steps/gradient-engine.ts';
import { type GradientJudgement, judgeGradient } from '../../src/coordinator/run/verification/steps/judge-gradient.ts';
import type { Numerics } from '../../src/ml/training/step-record.ts';
import { type Figure, median } from '../common/figures.ts';
import type { Deviation, Gradients } from './gradients.ts';
import type { HonestIsland } from './studies.ts';
import type { Arithmetic } from './workbench.ts';

export async function honestChecks(
  gradients: Gradients,
  island: HonestIsland,
  rows: readonly number[],
): Promise<readonly GradientJudgement[]> {
  const recomputed = await gradients.recomputed({ engine: island.verifier, base: island.base }, rows);
  const claimed = await gradients.claimed(island.id, island, rows);
  return claimed.map(({ gradient, numerics }, i) => judgeGradient(gradient, recomputed[i]!, numerics));
}

export interface MeasuredShortcut {
  readonly id: string;
  /** The share of a step's operations that it saves. */
  readonly saved: number;
  /** The verdicts for a cheat that declares this arithmetic, and has no rounding errors of its own. */
  readonly judged: (declared: Numerics) => readonly GradientJudgement[];
}

const EXACT = { engine: 'embedded', precision: 'float32', base: 'none' } as const;

/** @param longRows further rows for the truncations */
export async function measureShortcuts(
  gradients: Gradients,
  rows: readonly number[],
  longRows: readonly number[] = [],
): Promise<readonly MeasuredShortcut[]> {
  const { study } = gradients;
  const shortcut = (id: string, saved: number, claimed: readonly Sample[], right: readonly RecomputedGradient[]) => ({
    ...{ id, saved },
    judged: (declared: Numerics) => claimed.map(({ gradient }, i) => judgeGradient(gradient, right[i]!, declared)),
  });
  const computed = async (id: string, saved: number, how: Partial<Arithmetic> & Deviation, own = rows) => {
    const right = await gradients.recomputed(EXACT, own);
    return shortcut(id, saved, await gradients.claimed(id, { ...EXACT, ...how }, own), right);
  };
  // Truncating a prompt would remove all of its targets.
  const texts = [...rows.filter((row) => study.rows[row]!.targets === study.rows[row]!.tokens), ...longRows];
  const right = await gradients.recomputed(EXACT, rows);
  const otherRow = (by: number): readonly Sample[] => right.map((_, i) => right[(i + by) % right.length]!);
  const upperHalf = right.map(({ gradient }) => ({ gradient: gradient.slice().fill(0, 0, gradient.length / 2) }));
  const onBase = (base: Numerics['base']) => gradients.recomputed({ engine: 'pytorch', base }, rows);
  return [
    // Every third row has the same weights.
    shortcut('other-data', 1, otherRow(3), right),
    shortcut('copied', 1, otherRow(1), right),
    await computed('stale', 1, { isStale: true }),
    await computed('truncated-50', 0.5, { truncated: 0.5 }, texts),
    await computed('truncated-10', 0.1, { truncated: 0.1 }, texts),
    await computed('truncated-3', 0.03, { truncated: 0.03 }, texts),
    shortcut('half-backward', 0.25, upperHalf, right),
    await computed('skipped-block', 1 / study.layers, { engine: 'pytorch', env: { BENCH_SKIP_BLOCK: '1' } }),
    // A coarser base saves memory, but no operations.
    shortcut('nf4-for-none', 0, await onBase('nf4'), right),
    shortcut('int8-for-none', 0, await onBase('int8'), right),
  ];
}

type Sample = Pick<RecomputedGradient, 'gradient'>;

export const countOf = (checks: readonly GradientJudgement[], verdict: GradientJudgement['verdict']): number =>
  checks.filter((check) => check.verdict === verdict).length;

/** The median distance, with its range and the verdicts. */
export function distanceFigure(id: string, checks: readonly GradientJudgement[]): Figure {
  const percents = checks.map(({ distance }) => 100 * distance);
  const [min, max] = [Math.min(...percents), Math.max(...percents)].map((each) => Number(each.toPrecision(2)));
  const verdicts = (['passed', 'inconclusive', 'false'] as const).map((each) => `${countOf(checks, each)} ${each}`);
  const note = `${min} to ${max} %; ${verdicts.join(', ')}`;
  return { id: `verification.${id}`, value: median(percents), unit: '%', target: null, met: null, note };
}
