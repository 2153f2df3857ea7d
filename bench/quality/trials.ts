import { parseRunFile, resolveJob } from '../../src/coordinator/config/run-file.ts';
import { type Inner, SIZES, type SizeName, type Trial } from './trial.ts';

/** Trial builders: each training method with its tuned settings. */

export const muon = (rate: number, adamRate = 0.8 * rate, momentum = 0.8) =>
  ({ kind: 'muon', rate, adamRate, momentum }) as const satisfies Inner;

/** Inner optimizer by length and method, tuned on the validation split. */
export function innerOf(steps: number, side: 'together' | 'islands') {
  const [, rates] = RATES.findLast(([minSteps]) => steps >= minSteps) ?? RATES[0];
  return muon(rates[side]);
}
/** Learning rates by minimum step count. */
const RATES = [
  [0, { together: 0.06, islands: 0.04 }],
  [1600, { together: 0.03, islands: 0.015 }],
] as const;

/** A trial with default fields, overridden by `more`. */
export const base = (
  model: SizeName,
  steps: number,
  islands: number,
  more: Partial<Trial> = {},
): Omit<Trial, 'seed'> => ({
  corpus: 'austen',
  model,
  steps,
  who: 'islands',
  islands,
  inner: innerOf(steps, 'islands'),
  outer: {},
  shards: 'mixed',
  speeds: [1],
  latencyS: 0,
  ...more,
});

export const together = (model: SizeName, steps: number, islands: number, inner: Inner = innerOf(steps, 'together')) =>
  base(model, steps, islands, { who: 'together', inner });

/** The settings that a run file without `inner` and `outer` resolves to. Nothing is tuned here. */
export function byDefault(model: SizeName, steps: number, islands: number): Omit<Trial, 'seed'> {
  const { layers, width } = SIZES[model];
  const file = { data: 'none', model: { layers, width }, islands, stop: { steps } };
  const job = resolveJob(parseRunFile(JSON.stringify(file), 'trial'), 'trial');
  const { rate, adamRate, muonMomentum, betas, weightDecay, warmUpSteps } = job.inner;
  const { strategy: _, ...outer } = job.outer;
  return base(model, steps, islands, {
    inner: {
      ...muon(rate, adamRate, muonMomentum),
      betas,
      weightDecay,
      warmUpSteps,
    },
    outer,
  });
}
