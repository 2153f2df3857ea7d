import { parseRunFile, resolveJob } from '../../src/config/run-file.ts';
import type { OuterSettings } from '../../src/outer/settings.ts';
import { chooseSettings, type RunShape } from '../../src/outer/strategies.ts';
import { type Inner, SIZES, type SizeName, type Trial } from './trial.ts';

/** Trials as rows are made of them: who trains, with the settings that are best for it. */

export const muon = (rate: number, adamRate = 0.8 * rate, momentum = 0.8) =>
  ({ kind: 'muon', rate, adamRate, momentum }) as const satisfies Inner;
export const adamw = (rate: number): Inner => ({ kind: 'adamw', rate });

/** Inner optimizers by model, length and who steps: chosen on the validation half of the text by the sections `tuning`. */
export function innerOf(model: SizeName, steps: number, side: 'together' | 'islands') {
  if (model === 'medium') return muon(0.03);
  const [, rates] = RATES.findLast(([least]) => steps >= least) ?? RATES[0];
  return muon(rates[side]);
}
/** By the least number of steps. The last ones were not tuned: they follow those before. */
const RATES = [
  [0, { together: 0.06, islands: 0.04 }],
  [1600, { together: 0.03, islands: 0.015 }],
  [6400, { together: 0.011, islands: 0.0075 }],
  [25_600, { together: 0.0075, islands: 0.004 }],
] as const;

/** The field's defaults of a trial; `more` goes over them. */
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
  inner: innerOf(model, steps, 'islands'),
  outer: {},
  shards: 'mixed',
  lost: 0,
  speeds: [1],
  latencyS: 0,
  ...more,
});

export const together = (
  model: SizeName,
  steps: number,
  islands: number,
  inner: Inner = innerOf(model, steps, 'together'),
) => base(model, steps, islands, { who: 'together', inner });

/** The default rule in four bits, with the η and μ of a run of many rounds. From eight islands on η is a tenth lower than the rule's, as it was when these rows were measured. */
function inFourBits(run: Omit<RunShape, 'inner'>): OuterSettings {
  const manyRounds = { ...run, inner: 'muon', innerSteps: 1 } as const;
  const rule = chooseSettings(manyRounds);
  return run.islands < 8 || rule.momentum < 0.7 ? rule : { ...rule, rate: run.islands < 16 ? 0.8 : 0.9 };
}

/** DiLoCo in four bits. With another H it keeps its η and μ, so that rows differ in one thing. */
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

/** One island with the batches of so many, and its outer step: the stronger baseline of MuLoCo (arXiv 2505.23725). */
export const oneWorker = (model: SizeName, steps: number, islands: number, outer: Partial<OuterSettings> = {}) =>
  auto(model, steps, 1, outer, { batch: islands * SIZES[model].batch, inner: innerOf(model, steps, 'together') });

/** Most questions are asked of the small model, with four islands and 400 steps. */
export const four = (outer: Partial<OuterSettings>, more = {}) => auto('small', 400, 4, outer, more);

/** Exactly what a run file gets that says no more than `said`: no rate is chosen here. */
export function byDefault(
  model: SizeName,
  steps: number,
  islands: number,
  said: { readonly outer?: object; readonly inner?: object; readonly stop?: object; readonly batch?: number } = {},
): Omit<Trial, 'seed'> {
  const { layers, width } = SIZES[model];
  const file = { data: 'none', model: { layers, width }, islands, stop: { steps }, ...said };
  const job = resolveJob(parseRunFile(JSON.stringify(file), 'trial'), 'trial');
  const { rate, adamRate, muonMomentum, weightDecay, warmUpSteps, schedule, holdSteps } = job.inner;
  const endless = schedule === 'inverse-time';
  const { strategy: _, ...outer } = job.outer;
  return base(model, steps, islands, {
    inner: { ...muon(rate, adamRate, muonMomentum), weightDecay, warmUpSteps, ...(endless ? { holdSteps } : {}) },
    outer,
    ...(said.batch === undefined ? {} : { batch: said.batch }),
    ...(endless ? { endless } : {}),
  });
}

/** The same with settings that a run file could not name without leaving two bits. */
export const changed = (trial: Omit<Trial, 'seed'>, outer: Partial<OuterSettings>): Omit<Trial, 'seed'> => ({
  ...trial,
  outer: { ...trial.outer, ...outer },
});

/** DiLoCo with AdamW inside, as the default rule has it. */
export const adamwIslands = (model: SizeName, steps: number, islands: number, rate: number) =>
  base(model, steps, islands, {
    inner: adamw(rate),
    outer: chooseSettings({ islands, steps, inner: 'adamw' }),
  });

/** Four fragments in turn, merged a step after they were handed in; the rest as the default rule has it. */
const inTurn = (steps: number, islands: number): Partial<OuterSettings> => ({
  ...inFourBits({ islands, steps }),
  fragments: 4,
  overlapSteps: 2,
});
export const streaming = (model: SizeName, steps: number, islands: number, outer: Partial<OuterSettings> = {}) =>
  base(model, steps, islands, {
    outer: { ...inTurn(steps, islands), localShare: 0.5, upCodec: 'e3m0', ...outer },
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
    outer: { ...inTurn(steps, islands), quorum: 1, graceS: 1, weighting: 'tokens-times-rate', ...outer },
    latencyS: 1,
    ...more,
  });
