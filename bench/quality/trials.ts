import { parseRunFile, resolveJob } from '../../src/config/run-file.ts';
import type { OuterSettings } from '../../src/outer/settings.ts';
import { chooseSettings, type RunShape } from '../../src/outer/strategies.ts';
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
  [6400, { together: 0.011, islands: 0.0075 }],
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
  lost: 0,
  speeds: [1],
  latencyS: 0,
  ...more,
});

export const together = (model: SizeName, steps: number, islands: number, inner: Inner = innerOf(steps, 'together')) =>
  base(model, steps, islands, { who: 'together', inner });

/**
 * The default rule with int4, using the η and μ for many rounds. For eight or more islands η is 0.1 below the current
 * default, to match the recorded results.
 */
function inFourBits(run: Omit<RunShape, 'inner'>): OuterSettings {
  const manyRounds = { ...run, inner: 'muon', innerSteps: 1 } as const;
  const rule = chooseSettings(manyRounds);
  return run.islands < 8 || rule.momentum < 0.7 ? rule : { ...rule, rate: run.islands < 16 ? 0.8 : 0.9 };
}

/** DiLoCo with int4. Overriding H keeps η and μ, so that rows differ in one variable. */
export const auto = (
  model: SizeName,
  steps: number,
  islands: number,
  outer: Partial<OuterSettings> = {},
  more = {},
) => {
  const { upCodec, downCodec } = outer;
  const rule = inFourBits({ islands, steps, upCodec, downCodec });
  return base(model, steps, islands, { outer: { ...rule, ...outer }, ...more });
};

/** The standard configuration: small model, four islands, 400 steps. */
export const four = (outer: Partial<OuterSettings>, more = {}) => auto('small', 400, 4, outer, more);

/** The settings that a run file with only these overrides resolves to. Nothing is tuned here. */
export function byDefault(
  model: SizeName,
  steps: number,
  islands: number,
  overrides: { readonly outer?: object; readonly inner?: object; readonly stop?: object } = {},
  hints: { readonly twoBits?: boolean } = {},
): Omit<Trial, 'seed'> {
  const { layers, width } = SIZES[model];
  const file = { data: 'none', model: { layers, width }, islands, stop: { steps }, ...overrides };
  const job = resolveJob(parseRunFile(JSON.stringify(file), 'trial'), 'trial', hints);
  const { rate, adamRate, muonMomentum, betas, weightDecay, warmUpSteps, schedule, holdSteps } = job.inner;
  const endless = schedule === 'inverse-time';
  const { strategy: _, ...outer } = job.outer;
  return base(model, steps, islands, {
    inner: {
      ...muon(rate, adamRate, muonMomentum),
      betas,
      weightDecay,
      warmUpSteps,
      ...(endless ? { holdSteps } : {}),
    },
    outer,
    ...(endless ? { endless } : {}),
  });
}

/** Four staggered fragments, each merged one step after its upload; otherwise the default rule. */
const staggered = (steps: number, islands: number): Partial<OuterSettings> => ({
  ...inFourBits({ islands, steps }),
  fragments: 4,
  overlapSteps: 2,
});
export const streaming = (model: SizeName, steps: number, islands: number, outer: Partial<OuterSettings> = {}) =>
  base(model, steps, islands, {
    outer: { ...staggered(steps, islands), localShare: 0.5, upCodec: 'e3m0', ...outer },
    latencyS: 1,
  });
export const decoupled = (
  model: SizeName,
  steps: number,
  islands: number,
  outer: Partial<OuterSettings> = {},
  more = {},
) =>
  base(model, steps, islands, {
    outer: { ...staggered(steps, islands), quorum: 1, graceS: 1, weighting: 'tokens-times-rate', ...outer },
    latencyS: 1,
    ...more,
  });
