import type { Row, Section } from './section.ts';
import type { Inner, SizeName } from './trial.ts';
import { adamw, adamwIslands, auto, innerOf, muon, together } from './trials.ts';

/** Inner optimizer tuning on the validation split, with the same number of trials for both methods. */

/** Applies the same change to the tuned inner optimizers of data-parallel and DiLoCo. */
function bothSides(
  [model, steps, islands]: readonly [SizeName, number, number],
  what: string,
  change: (own: ReturnType<typeof muon>) => Inner,
): readonly Row[] {
  const apart = change(innerOf(model, steps, 'islands'));
  return [
    {
      name: `data-parallel, ${islands}, Muon, ${what}`,
      trial: together(model, steps, islands, change(innerOf(model, steps, 'together'))),
    },
    { name: `DiLoCo, ${islands} islands, Muon, ${what}`, trial: { ...auto(model, steps, islands), inner: apart } },
  ];
}

const tuningRows = (shape: readonly [SizeName, number, number], rates: readonly number[]): readonly Row[] =>
  rates.flatMap((rate) => bothSides(shape, `rate ${rate}`, () => muon(rate)));

export const tuningSections: readonly Section[] = [
  {
    id: 'tuning',
    title: 'Inner optimizer tuning (validation split, 400 steps, one seed)',
    seeds: [1],
    half: 'validation',
    rows: [
      ...tuningRows(['small', 400, 4], [0.02, 0.03, 0.04, 0.06, 0.09]),
      ...tuningRows(['small', 400, 8], [0.03, 0.04, 0.06, 0.09]),
      // Vary one hyperparameter at a time, at each method's best learning rate.
      ...[0.7, 0.9, 0.95].flatMap((momentum) =>
        bothSides(['small', 400, 4], `momentum ${momentum}`, ({ rate, adamRate }) => muon(rate, adamRate, momentum)),
      ),
      ...[0.2, 0.4, 1.6].flatMap((share) =>
        bothSides(['small', 400, 4], `AdamW at ${share} of its rate`, ({ rate }) => muon(rate, share * rate)),
      ),
    ],
  },
  {
    id: 'tuning-adamw',
    title: 'AdamW learning rates (validation split, 400 steps, one seed)',
    seeds: [1],
    half: 'validation',
    rows: [0.001, 0.002, 0.004, 0.008].flatMap((rate) => [
      { name: `data-parallel, 4, AdamW ${rate}`, trial: together('small', 400, 4, adamw(rate)) },
      { name: `DiLoCo, 4 islands, AdamW ${rate}`, trial: adamwIslands('small', 400, 4, rate) },
    ]),
  },
  {
    id: 'tuning-1600',
    title: 'Inner learning rates: 1,600 steps (validation split, small model, one seed)',
    seeds: [1],
    half: 'validation',
    rows: tuningRows(['small', 1600, 4], [0.015, 0.02, 0.03, 0.04]),
  },
  {
    id: 'tuning-6400',
    title: 'Inner learning rates: 6,400 steps (validation split, small model, one seed)',
    seeds: [1],
    half: 'validation',
    rows: tuningRows(['small', 6400, 4], [0.0075, 0.011, 0.015]),
  },
];
