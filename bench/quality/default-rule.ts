import { effect, type Row, type Section } from './section.ts';
import { SIZES, type SizeName, type Trial } from './trial.ts';
import { byDefault, muon, together } from './trials.ts';

/** Experiments behind the defaults for a run file without `inner` and `outer` (docs/design/decisions.md). */

type Shape = readonly [model: SizeName, steps: number, islands: number];
type Unseeded = Omit<Trial, 'seed'>;

const withInner = (trial: Unseeded, inner: object): Unseeded => ({ ...trial, inner: { ...trial.inner, ...inner } });
const decay = (matrix: number) => ({ weightDecay: { matrix, embedding: 0 } });

/**
 * The data-parallel baseline gets the islands' inner optimizer and weight averaging, with its own tuned learning rate
 * and momentum.
 */
function parallel([model, steps, islands]: Shape) {
  const { inner, outer } = byDefault(model, steps, islands);
  const { tailAverage = 0, innerSteps = 1 } = outer;
  const trial = { ...together(model, steps, islands), outer: tailAverage > 0 ? { tailAverage, innerSteps } : {} };
  const [rate, matrix] = tunedByWorkers(steps, islands) ?? [trial.inner.rate, 0.05];
  const adamRate = Math.max(0.8 * Math.min(rate, trial.inner.rate), inner.kind === 'muon' ? inner.adamRate : 0);
  return { ...trial, inner: { ...muon(rate, adamRate), ...decay(matrix), betas: inner.betas! } };
}

/** The data-parallel learning rate and weight decay, where the best ones depend on the number of workers. */
function tunedByWorkers(steps: number, islands: number): readonly [rate: number, decay: number] | undefined {
  if (steps === 1600 && islands >= 4) return [islands < 8 ? 0.035 : islands < 16 ? 0.04 : 0.05, 0.05];
  return islands < 16 ? undefined : [0.08, 0.1];
}

/**
 * One island with the combined batch, data-parallel's learning rates, and the default outer optimizer for one island.
 */
function oneWorker(shape: Shape): Unseeded {
  const [model, steps, islands] = shape;
  const { rate, adamRate, weightDecay, betas } = parallel(shape).inner;
  return {
    ...withInner(byDefault(model, steps, 1), { rate, adamRate, weightDecay, betas }),
    batch: islands * SIZES[model].batch,
  };
}

/** @param targets maximum gap in percent, by number of islands */
export function gapRows(
  [model, steps]: readonly [SizeName, steps: number],
  counts: readonly number[],
  targets: Readonly<Record<number, number>> = {},
): readonly Row[] {
  return counts.flatMap((islands): readonly Row[] => {
    const shape: Shape = [model, steps, islands];
    const [beside, alsoBeside] = [`data-parallel, ${islands}`, `one-worker MuLoCo, ${islands}`];
    const target = targets[islands] === undefined ? {} : { target: targets[islands] };
    const trial = byDefault(model, steps, islands);
    return [
      { name: beside, x: islands, line: 'data-parallel', trial: parallel(shape) },
      { name: alsoBeside, x: islands, line: 'one worker', beside, trial: oneWorker(shape) },
      { name: `${islands} islands`, x: islands, line: 'islands', alsoBeside, ...target, trial },
    ];
  });
}

const endlessRows = (steps: number): readonly Row[] => [
  { name: `planned, ${steps} steps`, x: steps, line: 'planned', trial: byDefault('small', steps, 4) },
  {
    name: `no end date, stopped at ${steps}`,
    x: steps,
    line: 'no end date',
    beside: `planned, ${steps} steps`,
    target: 0.5,
    trial: byDefault('small', steps, 4, { stop: { steps: 'endless' } }),
  },
];

const novelRows = (islands: number, what: string): readonly Row[] => {
  const trial = byDefault('small', 400, islands);
  const beside = `${islands} islands, mixed`;
  return [
    { name: beside, trial },
    { name: `${islands} islands, ${what}`, beside, target: 1, trial: { ...trial, shards: 'own-documents' } },
  ];
};

/** Trials take one second per step, so a merge that takes n seconds is overlapped by n steps. */
const overlapRows = (steps: number, delays: readonly number[]): readonly Row[] => [
  { name: 'no overlap', trial: byDefault('small', steps, 4) },
  ...delays.map((latencyS) => ({
    name: `${latencyS} steps during each merge`,
    trial: { ...byDefault('small', steps, 4), latencyS },
  })),
];

const ONE_SEED = { seeds: [1] } as const;
const BY_VALIDATION = { ...ONE_SEED, half: 'validation' } as const;
const PARALLEL = parallel(['small', 400, 4]);

export const defaultRuleSections: readonly Section[] = [
  effect(
    'default-400',
    'The default rule: small model, 400 steps',
    gapRows(['small', 400], [2, 4, 8, 16], { 4: 2.5 }),
    {
      axis: { label: 'islands', logarithmic: true },
    },
  ),
  effect(
    'default-1600',
    'The default rule: small model, 1,600 steps',
    gapRows(['small', 1600], [4, 8, 16], { 4: 0.5, 8: 1, 16: 2 }),
  ),
  effect(
    'default-6400',
    'The default rule: small model, 6,400 steps (one seed)',
    gapRows(['small', 6400], [2, 4, 8, 16]),
    ONE_SEED,
  ),
  effect('default-overlap', 'The cost of overlap (4 islands, 200 steps, H 5, one seed)', overlapRows(200, [2, 4]), {
    ...ONE_SEED,
    baseline: 'no overlap',
  }),
  effect(
    'default-overlap-1600',
    'The cost of overlap (4 islands, 1,600 steps, H 10)',
    [{ name: 'data-parallel', trial: parallel(['small', 1600, 4]) }, ...overlapRows(1600, [2, 8])],
    { baseline: 'data-parallel' },
  ),
  effect(
    'default-wide',
    'Two bits on a model twelve times larger (4 islands, 400 steps, one seed)',
    [
      { name: 'int4, error feedback', trial: byDefault('wide', 400, 4, {}, { twoBits: false }) },
      { name: 'int2, no error feedback', trial: byDefault('wide', 400, 4) },
    ],
    { ...ONE_SEED, baseline: 'int4, error feedback' },
  ),
  effect(
    'default-baseline',
    'Tuning of the data-parallel baseline (4 workers, 400 steps, one seed)',
    [
      { name: 'as it is compared', trial: PARALLEL },
      ...Object.entries({
        'rate 0.04': { rate: 0.04 },
        'rate 0.08': { rate: 0.08 },
        'AdamW 0.025': { adamRate: 0.025 },
        'AdamW 0.09': { adamRate: 0.09 },
        'momentum 0.7': { momentum: 0.7 },
        'momentum 0.9': { momentum: 0.9 },
        'decay 0.1': decay(0.1),
        'warm-up 10': { warmUpSteps: 10 },
      }).map(([name, inner]) => ({ name, trial: withInner(PARALLEL, inner) })),
    ],
    { ...BY_VALIDATION, baseline: 'as it is compared' },
  ),
  effect(
    'endless',
    'Open-ended runs stopped at any step, compared with planned runs (4 islands)',
    [100, 200, 400, 800, 1600].flatMap(endlessRows),
    { axis: { label: 'steps', logarithmic: true } },
  ),
  effect('endless-6400', 'Open-ended runs: 6,400 steps (one seed)', endlessRows(6400), ONE_SEED),
  effect('default-novels', 'The default rule on non-IID data: different novels per island (400 steps)', [
    ...novelRows(4, 'one or two novels each'),
    ...novelRows(6, 'one novel each'),
  ]),
];
