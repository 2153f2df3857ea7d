import { asynchronous } from './rule.ts';
import { effect, type Section } from './section.ts';
import { four, muon, oneWorker, together } from './trials.ts';

/** Techniques that may close the loss gap to data-parallel training, alone and combined (docs/design/decisions.md). */

const INT2 = { upCodec: 'int2', downCodec: 'int2' } as const;
const NO_ERROR_FEEDBACK = { ...INT2, errorFeedback: false } as const;
const SHORT = { innerSteps: 5, momentum: 0.6 } as const;
const SLOW = { slowMomentum: { halfLifeSteps: 35, share: 0.3 } } as const;

/** Tuned on the validation split, for 4 islands and 400 steps. */
const COMBINED = {
  ...NO_ERROR_FEEDBACK,
  ...SHORT,
  rate: 1.1,
  innerStepsGrowth: 0.33,
  fragments: 4,
  tailAverage: 16,
} as const;
const INNER = muon(0.05, 0.025);

/** Target gap to data-parallel training for four islands and 400 steps, in percent. */
const TARGET = 2.5;

export const ablationSections: readonly Section[] = [
  effect(
    'ablations',
    'Ablations: techniques added to int4 updates (4 islands, 400 steps)',
    [
      { name: 'data-parallel, 4', trial: together('small', 400, 4) },
      { name: 'one-worker MuLoCo, 4', trial: oneWorker('small', 400, 4) },
      {
        name: 'one worker, combined',
        trial: { ...oneWorker('small', 400, 4, { ...COMBINED, rate: 0.9, momentum: 0.5 }), inner: INNER },
      },
      { name: 'four bits', alsoBeside: 'one-worker MuLoCo, 4', trial: four({}) },
      { name: 'slow momentum', trial: four({}, { inner: { ...muon(0.04), ...SLOW } }) },
      { name: 'momentum shared every third round', trial: four({ shareMomentumEvery: 3 }) },
      { name: 'H grows from 5 to 17', trial: four({ innerSteps: 5, innerStepsGrowth: 0.87 }) },
      { name: 'tail average', trial: four({ tailAverage: 16 }) },
      { name: 'four fragments', trial: four({ fragments: 4 }) },
      { name: 'int2 without error feedback', trial: four({ ...NO_ERROR_FEEDBACK, rate: 1.05 }) },
      { name: 'H 5, int2', trial: four({ ...INT2, ...SHORT }, { inner: INNER }) },
      {
        name: 'H 5, int2 without error feedback',
        trial: four({ ...NO_ERROR_FEEDBACK, ...SHORT, rate: 1.1 }, { inner: INNER }),
      },
      { name: 'combined', target: TARGET, alsoBeside: 'one worker, combined', trial: four(COMBINED, { inner: INNER }) },
      {
        name: 'combined, and a slow momentum that is shared',
        trial: four({ ...COMBINED, shareMomentumEvery: 3 }, { inner: { ...INNER, ...SLOW } }),
      },
    ],
    { baseline: 'data-parallel, 4' },
  ),
  effect(
    'unequal',
    'Asynchronous islands with speeds 1 : 2 : 4 : 8 and non-IID data (400 steps, H 20, two seeds)',
    [
      { name: 'mean', trial: asynchronous({}, 'own-documents') },
      { name: 'heloco', trial: asynchronous({ averaging: 'heloco' }, 'own-documents') },
    ],
    { baseline: 'mean', seeds: [1, 2] },
  ),
];
