import type { OuterSettings } from '../../src/outer/settings.ts';
import type { CodecName } from '../../src/protocol/codec-names.ts';
import type { SizeName } from '../quality/trial.ts';
import { byDefault } from '../quality/trials.ts';

/** One setting of `bench scale`. Its inner learning rate is chosen by the mean validation loss over all seeds. */
export interface Row {
  readonly model: SizeName;
  /** Inner steps per island. */
  readonly steps: number;
  /** Sequences per step and island. */
  readonly batch: number;
  readonly islands: number;
  /** Undefined for data-parallel training. */
  readonly outer?: Outer;
  /** One machine with the combined batch of all islands, plus the `outer` optimizer. */
  readonly isOneWorker?: true;
  readonly rates: readonly number[];
  /** Defaults: AdamW at 0.8 × Muon's learning rate, weight decay 0.1 except on norms, 20 warm-up steps. */
  readonly inner?: Omit<Inner, 'rate' | 'momentum'>;
  /** Muon's momentum. */
  readonly momentum: number;
  readonly seeds: readonly number[];
}

interface Inner {
  readonly rate: number;
  readonly adamRate: number;
  readonly momentum: number;
  readonly matrixDecay: number;
  readonly embeddingDecay: number;
  readonly warmUpSteps: number;
}

export const innerOf = ({ inner, momentum }: Row, rate: number): Inner => ({
  ...(inner ?? { adamRate: 0.8 * rate, matrixDecay: 0.1, embeddingDecay: 0.1, warmUpSteps: 20 }),
  rate,
  momentum,
});

/** Synchronous rounds with a Nesterov outer optimizer. */
export interface Outer {
  readonly innerSteps: number;
  readonly rate: number;
  readonly momentum: number;
  /** For upload and download. */
  readonly codec: CodecName;
  readonly errorFeedback: boolean;
  /** Tail averaging parameter γ. By default, the last merge is the final model. */
  readonly tailAverage?: number;
}

const SEEDS = [1, 2, 3];

const together = (model: SizeName, [steps, batch, islands]: Shape, rates: readonly number[], momentum = 0.9): Row => ({
  model,
  steps,
  batch,
  islands,
  rates,
  momentum,
  seeds: SEEDS,
});

const apart = (
  model: SizeName,
  shape: Shape,
  innerSteps: number,
  rates: readonly number[],
  { outer = {}, ...more }: Omit<Partial<Row>, 'outer'> & { readonly outer?: Partial<Outer> } = {},
): Row => ({
  ...together(model, shape, rates),
  ...more,
  outer: { innerSteps, rate: 0.8, momentum: 0.7, codec: 'int4', errorFeedback: true, ...outer },
});

type Shape = readonly [steps: number, batch: number, islands: number];

/** Islands with the default rule, at multiples of its inner learning rate. */
export function ruled(model: SizeName, [steps, batch, islands]: Shape, timesRate: readonly number[]): Row {
  const { inner, outer } = byDefault(model, steps, islands, { batch });
  if (inner.kind !== 'muon' || typeof inner.weightDecay !== 'object') throw new Error('the default rule has changed');
  const { adamRate, momentum, warmUpSteps, weightDecay } = inner;
  const {
    innerSteps,
    rate,
    upCodec: codec,
    errorFeedback,
    momentum: outerMomentum,
    tailAverage,
  } = outer as OuterSettings;
  return {
    ...together(model, [steps, batch, islands], scaled(inner.rate, timesRate), momentum),
    inner: {
      adamRate,
      matrixDecay: weightDecay.matrix!,
      embeddingDecay: weightDecay.embedding!,
      warmUpSteps: warmUpSteps!,
    },
    outer: { innerSteps, rate, momentum: outerMomentum, codec, errorFeedback: errorFeedback ?? true, tailAverage },
  };
}

const scaled = (rate: number, times: readonly number[]): readonly number[] =>
  times.map((factor) => Number((factor * rate).toPrecision(2)));

/**
 * The default rule and both baselines. Data-parallel is tried with both inner optimizer settings, and the better one is
 * used.
 */
function compared(model: SizeName, steps: number, islands: number): readonly Row[] {
  const shape = [steps, 32, islands] as const;
  const own = ruled(model, shape, [1, 0.7]);
  const parallel = together(model, shape, scaled(own.rates[0]!, [0.9, 1.25, 1.8]));
  const { outer } = ruled(model, [steps, 32, 1], [1]);
  return [parallel, { ...parallel, inner: own.inner! }, { ...parallel, outer: outer!, isOneWorker: true }, own];
}

/** Ordered by priority, because GPU time may be limited to minutes. */
export const ROWS: readonly Row[] = [
  ...[4, 8].flatMap((islands) => [6400, 1600].flatMap((steps) => compared('small', steps, islands))),
  apart('small', [6400, 32, 4], 52, [0.007, 0.01, 0.015]),
  apart('small', [6400, 32, 4], 104, [0.007, 0.01, 0.015]),
  // Aggressive compression needs low outer momentum, which would otherwise amplify the delay from error feedback.
  apart('small', [6400, 32, 4], 134, [0.005, 0.01], { outer: { codec: 'int2', rate: 0.9, momentum: 0.5 }, seeds: [1] }),
  apart('small', [6400, 32, 4], 50, [0.005, 0.01], {
    outer: { codec: 'top-1/16+int4', rate: 1, momentum: 0 },
    seeds: [1],
  }),
  apart('small', [1600, 32, 4], 20, [0.015, 0.02, 0.03]),
  apart('small', [1600, 32, 4], 52, [0.015, 0.02, 0.03]),
  apart('small', [6400, 32, 8], 52, [0.007, 0.01, 0.015]),
  apart('small', [1600, 32, 8], 20, [0.015, 0.02, 0.03]),
  together('medium', [400, 8, 4], [0.02, 0.03, 0.045], 0.8),
  apart('medium', [400, 8, 4], 10, [0.015, 0.02, 0.03], { momentum: 0.8 }),
  together('medium', [400, 32, 4], [0.03, 0.045, 0.06], 0.8),
  apart('medium', [400, 32, 4], 10, [0.03, 0.045, 0.06], { momentum: 0.8 }),
  ...[2, 16].flatMap((islands) => [1600, 6400].flatMap((steps) => compared('small', steps, islands))),
  ...[1600, 6400].flatMap((steps) => [4, 8, 2, 16].flatMap((islands) => compared('medium', steps, islands))),
];

/** One run of a row, as passed to bench/scale/islands.py. */
export interface Run {
  readonly key: string;
  readonly seed: number;
  readonly inner: Inner;
  readonly outer: Outer | null;
}

/** Runs of one shape, which train in parallel in batched kernels. */
export interface Job {
  readonly model: SizeName;
  readonly steps: number;
  readonly batch: number;
  readonly islands: number;
  readonly together: boolean;
  readonly runs: readonly Run[];
}

export const keyOf = ({ rates: _, seeds: __, ...row }: Row, rate: number, seed: number): string =>
  JSON.stringify({ ...row, rate, seed });

export function jobsOf(rows: readonly Row[]): readonly Job[] {
  const jobs = new Map<string, Job>();
  for (const row of rows) {
    const { model, steps, batch, islands, outer, isOneWorker = false, rates, seeds } = row;
    const shape = { model, steps, batch, islands, together: outer === undefined || isOneWorker };
    const id = JSON.stringify([shape, isOneWorker]);
    const runs = rates.flatMap((rate) =>
      seeds.map((seed) => ({ key: keyOf(row, rate, seed), seed, inner: innerOf(row, rate), outer: outer ?? null })),
    );
    jobs.set(id, { ...shape, runs: [...(jobs.get(id)?.runs ?? []), ...runs] });
  }
  return [...jobs.values()];
}
