import { effect, type Row, type Section } from './section.ts';
import { auto, base, four, muon } from './trials.ts';

/** Sweeps of the outer learning rate η and momentum μ, by island count, H and model. */

type Pair = readonly [rate: number, momentum: number];

const rateRows = (
  name: string,
  [size, islands, innerSteps]: readonly [size: 'small' | 'medium', islands: number, innerSteps: number],
  pairs: readonly Pair[],
): readonly Row[] =>
  pairs.map(([rate, momentum]) => ({
    name: `${name}η ${rate}, μ ${momentum}`,
    trial: auto(size, 400, islands, { innerSteps, rate, momentum }),
  }));

/** Checks whether the best η and μ depend on the island count, H or the model. */
const outerRateRows = (): readonly Row[] => [
  ...(
    [
      [2, 10, [0.8, 0.7], [0.7, 0.6], [0.6, 0.5]],
      [8, 10, [0.8, 0.7], [0.9, 0.7], [0.7, 0.6]],
      [4, 5, [0.8, 0.7], [0.9, 0.7], [0.7, 0.6]],
      [4, 20, [0.8, 0.7], [0.9, 0.6], [0.7, 0.6]],
      [4, 50, [0.8, 0.7], [0.9, 0.6], [0.7, 0.6]],
    ] as const
  ).flatMap(([islands, innerSteps, ...pairs]) =>
    rateRows(`${islands} islands, H ${innerSteps}, `, ['small', islands, innerSteps], pairs),
  ),
  ...rateRows(
    'medium model, ',
    ['medium', 4, 10],
    [
      [0.8, 0.7],
      [0.9, 0.7],
      [0.7, 0.6],
    ],
  ),
];

export const outerRateSections: readonly Section[] = [
  effect(
    'outer-rate',
    'η and μ of the outer optimizer (4 islands, H 10)',
    (
      [
        [1, 0],
        [0.9, 0.3],
        [0.9, 0.5],
        [0.9, 0.6],
        [0.8, 0.7],
        [0.7, 0.8],
        [0.7, 0.9],
      ] as const
    ).map(([rate, momentum]) => ({ name: `η ${rate}, μ ${momentum}`, trial: four({ rate, momentum }) })),
    { baseline: 'η 0.8, μ 0.7' },
  ),
  effect(
    'outer-rate-alone',
    'η and μ with a single island',
    [
      { name: 'without an outer optimizer', trial: base('small', 400, 1, { who: 'together' }) },
      ...(
        [
          [0.8, 0.7],
          [0.7, 0.5],
          [0.6, 0.5],
        ] as const
      ).map(([rate, momentum]) => ({
        name: `η ${rate}, μ ${momentum}, alone`,
        trial: auto('small', 400, 1, { rate, momentum }),
      })),
    ],
    { baseline: 'without an outer optimizer' },
  ),
  effect('outer-rate-by', 'η and μ by island count and H (one seed)', outerRateRows(), { seeds: [1] }),
  effect(
    'outer-rate-16',
    'η and μ with 16 islands',
    rateRows(
      '',
      ['small', 16, 10],
      [
        [0.8, 0.7],
        [0.9, 0.7],
        [1, 0.7],
        [0.9, 0.8],
      ],
    ),
  ),
  effect(
    'short-rounds',
    'Short rounds and the inner learning rate (4 islands)',
    (
      [
        [1, 0.04, 1, 0],
        [1, 0.09, 1, 0],
        [2, 0.04, 0.8, 0.7],
        [2, 0.07, 0.8, 0.5],
      ] as const
    ).map(([innerSteps, inner, rate, momentum]) => ({
      name: `H ${innerSteps}, inner rate ${inner}, η ${rate}, μ ${momentum}`,
      trial: four({ innerSteps, rate, momentum }, { inner: muon(inner) }),
    })),
  ),
];
