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
      { name: beside, trial: parallel(shape) },
      { name: alsoBeside, beside, trial: oneWorker(shape) },
      { name: `${islands} islands`, alsoBeside, ...target, trial },
    ];
  });
}

/** Trials take one second per step, so a merge that takes n seconds is overlapped by n steps. */
const overlapRows = (steps: number, delays: readonly number[]): readonly Row[] => [
  { name: 'no overlap', trial: byDefault('small', steps, 4) },
  ...delays.map((latencyS) => ({
    name: `${latencyS} steps during each merge`,
    trial: { ...byDefault('small', steps, 4), latencyS },
  })),
];

const ONE_SEED = { seeds: [1] } as const;

export const defaultRuleSections: readonly Section[] = [
  effect('default-400', 'The default rule: small model, 400 steps', gapRows(['small', 400], [2, 4, 8, 16], { 4: 2.5 })),
  effect(
    'default-1600',
    'The default rule: small model, 1,600 steps',
    gapRows(['small', 1600], [4, 8, 16], { 4: 0.5, 8: 1, 16: 2 }),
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
];
