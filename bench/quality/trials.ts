import type { OuterSettings } from '../../src/outer/settings.ts';
import { chooseSettings } from '../../src/outer/settings.ts';
import { ENDLESS_STEPS } from '../../src/protocol/endless.ts';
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

/** DiLoCo as the default rule has it. With another H it keeps its η and μ, so that rows differ in one thing. */
export const auto = (
  model: SizeName,
  steps: number,
  islands: number,
  outer: Partial<OuterSettings> = {},
  more = {},
) => {
  const { upCodec, downCodec } = outer;
  const rule = chooseSettings({ islands, steps, inner: 'muon', upCodec, downCodec });
  return base(model, steps, islands, { outer: { ...rule, ...outer }, ...more });
};

/** One island with the batches of so many, and its outer step: the stronger baseline of MuLoCo (arXiv 2505.23725). */
export const oneWorker = (model: SizeName, steps: number, islands: number, outer: Partial<OuterSettings> = {}) =>
  auto(model, steps, 1, outer, { batch: islands * SIZES[model].batch, inner: innerOf(model, steps, 'together') });

/** Most questions are asked of the small model, with four islands and 400 steps. */
export const four = (outer: Partial<OuterSettings>, more = {}) => auto('small', 400, 4, outer, more);

/** As a run file without `stop.steps` has it, stopped after so many. */
export const endless = (model: SizeName, steps: number, islands: number) =>
  base(model, steps, islands, {
    inner: muon(0.03),
    outer: { ...chooseSettings({ islands, steps: ENDLESS_STEPS, inner: 'muon' }), tailAverage: 16 },
    endless: true,
  });

/** DiLoCo with AdamW inside, as the default rule has it. */
export const adamwIslands = (model: SizeName, steps: number, islands: number, rate: number) =>
  base(model, steps, islands, {
    inner: adamw(rate),
    outer: chooseSettings({ islands, steps, inner: 'adamw' }),
  });

/** Four fragments in turn, merged a step after they were handed in; the rest as the default rule has it. */
const inTurn = (steps: number, islands: number): Partial<OuterSettings> => ({
  ...chooseSettings({ islands, steps, inner: 'muon' }),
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
