import { type Figure, median } from '../common/figures.ts';
import type { Section } from '../common/sections.ts';
import { runTrials } from '../quality/pool.ts';
import type { Trial, TrialResult } from '../quality/trial.ts';
import { auto, base, innerOf } from '../quality/trials.ts';

const STEPS = 200;
const ISLANDS = [2, 4, 8, 16];
/** Multiples of `STEPS` for which the single-island baseline trains. */
const LONGER = [1, 2, 3, 4, 6, 8, 12];

/**
 * Scaling efficiency: how many times longer one island must train to match the loss of j islands. Trains the small model
 * of `npm run bench quality`.
 */
export const scalingEfficiency: Section = {
  id: 'scaling-efficiency',
  figures: async ({ short }) => {
    const seeds = short ? [1] : [1, 2];
    const islands = short ? ISLANDS.slice(0, 3) : ISLANDS;
    const losses = new Map<string, number>();
    const trials = seeds.flatMap((seed): Trial[] => [
      ...LONGER.map((times) => ({ ...alone(times), seed })),
      ...islands.map((count) => ({ ...auto('small', STEPS, count), seed })),
    ]);
    await runTrials(trials, (trial, outcome: TrialResult | { readonly error: string }) => {
      if ('error' in outcome) throw new Error(`${trial.who} ${trial.islands}: ${outcome.error}`);
      losses.set(keyOf(trial), outcome.test);
    });
    const speedup = (count: number, seed: number): number => {
      const loss = losses.get(keyOf({ who: 'islands', islands: count, seed }))!;
      return timesFor(
        loss,
        LONGER.map((times) => [times, losses.get(keyOf({ who: 'longer', islands: times, seed }))!] as const),
      );
    };
    const curve = islands.map((count) => [count, median(seeds.map((seed) => speedup(count, seed)))] as const);
    // Fit a power law through (1, 1) by least squares on the logarithms.
    const logs = curve.map(([count, value]) => [Math.log(count), Math.log(value)] as const);
    const exponent = logs.reduce((sum, [x, y]) => sum + x * y, 0) / logs.reduce((sum, [x]) => sum + x * x, 0);
    const figure = (id: string, value: number, unit: string, note: string): Figure => ({
      id: `energy.returns.${id}`,
      value,
      unit,
      target: null,
      met: null,
      note,
    });
    return [
      ...curve.map(([count, value]) =>
        figure(
          `${count}`,
          value,
          '× one island',
          `${count} islands of ${STEPS} steps, median of ${seeds.length} seeds`,
        ),
      ),
      figure('exponent', exponent, '', 'fitted exponent: speedup ≈ islands ^ exponent'),
    ];
  },
};

const alone = (times: number): Omit<Trial, 'seed'> =>
  base('small', STEPS, times, { who: 'longer', inner: innerOf('small', STEPS * times, 'together') });

const keyOf = ({ who, islands, seed }: Pick<Trial, 'who' | 'islands' | 'seed'>): string => `${who} ${islands} ${seed}`;

/** Interpolates the loss linearly in log training length. Does not extrapolate beyond the longest run. */
export function timesFor(loss: number, alone: readonly (readonly [times: number, loss: number])[]): number {
  for (let i = 1; i < alone.length; i++) {
    const [[before, higher], [after, lower]] = [alone[i - 1]!, alone[i]!];
    if (loss < lower) continue;
    const share = Math.max(0, (higher - loss) / (higher - lower));
    return before * (after / before) ** share;
  }
  return alone.at(-1)![0];
}
