import { type CodecName, codecParts } from '../protocol/codec-names.ts';
import { isEndless } from '../protocol/run-file/endless.ts';
import type { STRATEGY_NAMES } from '../protocol/run-file/outer-names.ts';
import { type OuterRates, pretrainingRates } from './elastic.ts';
import { grownSteps, type OuterSettings } from './settings.ts';

export type Strategy = (typeof STRATEGY_NAMES)[number];

/** Inputs of a strategy's defaults: islands, steps per island, inner optimizer, and any explicit H and codecs. */
export interface RunShape {
  readonly islands: number;
  readonly steps: number;
  readonly inner: 'muon' | 'adamw' | 'sgd';
  readonly innerSteps?: number | undefined;
  readonly upCodec?: CodecName | undefined;
  readonly downCodec?: CodecName | undefined;
  /** Whether 2-bit updates were measured to suit this kind of run. Such runs use Muon and name no codec. */
  readonly twoBits?: boolean;
  /** Set for a new language model under the default rule. */
  readonly gainExponent?: number | undefined;
}

/** Base settings (FedAvg): one fragment, all islands, token weights, float32. */
const ROUNDS: OuterSettings = {
  innerSteps: 20,
  innerStepsGrowth: 0,
  startSteps: 0,
  stepsBySpeed: false,
  fragments: 1,
  fragmentation: 'balanced',
  rate: 1,
  optimizer: 'nesterov',
  momentum: 0,
  momentumPeriod: 1,
  secondMomentum: 0.99,
  adaptivity: 1e-3,
  tailAverage: 0,
  quorum: 'all',
  pull: 'present',
  graceS: 30,
  maxStaleness: 0,
  overlapSteps: 0,
  exactOverlap: false,
  localShare: 0,
  carryOver: false,
  oneStepDelay: false,
  weighting: 'tokens',
  topology: 'star',
  averaging: 'mean',
  faultyShare: 0.25,
  normBound: 10,
  proximal: 0,
  upCodec: 'f32',
  downCodec: 'f32',
};

/**
 * Default settings of each strategy, from its paper where that gives them.
 *
 * - auto: tuned by our measurements ({@link chooseSettings}).
 * - fedavg: plain averaging (McMahan et al., arXiv 1602.05629).
 * - fedavgm: server momentum 0.9 (Hsu et al., arXiv 1909.06335).
 * - fedadam, fedyogi: β₁ 0.9, β₂ 0.99, τ 10⁻³, η 10⁻² (Reddi et al., arXiv 2003.00295, appendix D).
 * - fedprox: proximal term 0.01; the paper tries 0.001 to 1 (Li et al., arXiv 1812.06127).
 * - scaffold: fedavg with control variates (Karimireddy et al., arXiv 1910.06378).
 * - diloco: Nesterov, H 500, η 0.7, μ 0.9 (arXiv 2311.08105).
 * - muloco: DiLoCo with Muon as inner optimizer; H 30, η 0.7, and μ 0.5 from a speedrun (arXiv 2505.23725;
 * KellerJordan/modded-nanogpt, pull request 277).
 * - data-parallel: the synchronous baseline, averaging float32 parameters after every step. With plain SGD this equals
 * one step on the combined batch. Muon and AdamW step on local gradients before averaging, which gives a higher loss
 * than a single optimizer.
 * - streaming: strided fragments on the paper's schedule, 4-bit uploads (arXiv 2501.18512: H 100, η 0.4, α 0.5).
 * - decoupled: minimum quorum, and communication overlapped with training so that no island blocks (arXiv 2604.21428).
 * - dilocox: merges applied one round late, low-rank 4-bit updates (arXiv 2506.21263).
 * - sparseloco: top 1/64 of values in 4 bits; error feedback replaces momentum (arXiv 2508.15706: η 1).
 * - async: one island per merge, steps proportional to speed, delayed Nesterov with N = islands (arXiv 2401.09135: η
 * 0.7, μ 0.9).
 * - fedbuff: merges as soon as ten updates are buffered, and discounts stale ones (Nguyen et al., arXiv 2106.06639).
 */
export const STRATEGIES: Readonly<Record<Strategy, (run: RunShape) => OuterSettings>> = {
  auto: chooseSettings,
  fedavg: () => ROUNDS,
  fedavgm: () => ({ ...ROUNDS, optimizer: 'momentum', momentum: 0.9 }),
  fedadam: () => ({ ...ROUNDS, optimizer: 'adam', momentum: 0.9, rate: 0.01 }),
  fedyogi: () => ({ ...ROUNDS, optimizer: 'yogi', momentum: 0.9, rate: 0.01 }),
  fedprox: () => ({ ...ROUNDS, proximal: 0.01 }),
  scaffold: () => ROUNDS,
  'data-parallel': () => ({ ...ROUNDS, innerSteps: 1 }),
  diloco: () => ({ ...ROUNDS, innerSteps: 500, rate: 0.7, momentum: 0.9 }),
  muloco: () => ({ ...ROUNDS, innerSteps: 30, rate: 0.7, momentum: 0.5 }),
  streaming: () => ({
    ...ROUNDS,
    innerSteps: 100,
    fragments: 4,
    fragmentation: 'strided',
    rate: 0.4,
    momentum: 0.9,
    overlapSteps: 2,
    exactOverlap: true,
    localShare: 0.5,
    upCodec: 'e3m0',
  }),
  decoupled: () => ({
    ...ROUNDS,
    fragments: 4,
    rate: 0.9,
    momentum: 0.5,
    quorum: 1,
    graceS: 2,
    overlapSteps: 5,
    weighting: 'tokens-times-rate',
  }),
  dilocox: () => ({
    ...ROUNDS,
    innerSteps: 100,
    rate: 0.7,
    momentum: 0.9,
    overlapSteps: 10,
    maxStaleness: 1,
    oneStepDelay: true,
    upCodec: 'low-rank-16+int4',
    downCodec: 'low-rank-16+int4',
  }),
  sparseloco: () => ({ ...ROUNDS, innerSteps: 30, upCodec: 'top-1/64+int4', downCodec: 'int4' }),
  async: ({ islands }) => ({
    ...ROUNDS,
    innerSteps: 50,
    stepsBySpeed: true,
    rate: 0.7,
    optimizer: 'delayed-nesterov',
    momentum: 0.9,
    momentumPeriod: islands,
    quorum: 1,
    pull: 'due',
    maxStaleness: 4 * islands,
  }),
  fedbuff: ({ islands }) => ({
    ...ROUNDS,
    quorum: Math.max(1, Math.min(10, Math.floor(islands / 2))),
    pull: 'due',
    maxStaleness: 4 * islands,
    stalenessDiscount: 0.5,
  }),
};

/**
 * The `auto` strategy (measurements: docs/results/training.md#quality). H is
 * proportional to √steps, from 5 at 400 steps up to 100, adjusted by up to 20% to divide the run evenly. 2-bit updates
 * use no error feedback. With 4-bit updates and Muon, H doubles so that traffic stays the same. In open-ended runs H
 * grows over time.
 */
export function chooseSettings(run: RunShape): OuterSettings {
  const { islands, steps, inner, twoBits = false, upCodec = 'int4', downCodec = 'int4' } = run;
  const [min, share] = inner === 'muon' && !twoBits ? [10, 1 / 2] : [5, 1 / 4];
  const length = isEndless(steps)
    ? { innerSteps: min, innerStepsGrowth: share }
    : { innerSteps: divisorNear(steps, grownSteps(steps, min, share)) };
  const rates =
    run.gainExponent === undefined
      ? outerRatesOf(islands, steps / (run.innerSteps ?? length.innerSteps))
      : pretrainingRates(islands, run.gainExponent);
  if (!twoBits)
    return { ...ROUNDS, ...length, ...(otherRates(inner, [upCodec, downCodec]) ?? rates), upCodec, downCodec };
  const rate = Number((rates.rate / INT2_RETAINED_FRACTION).toFixed(2));
  return { ...ROUNDS, ...length, ...rates, rate, upCodec: 'int2', downCodec: 'int2', errorFeedback: false };
}

/** Approximate fraction of an update's magnitude that survives int2 upload and download without error feedback. */
const INT2_RETAINED_FRACTION = 0.75;

/** The divisor of `whole` nearest to `wanted`, if one is within 20%; otherwise `wanted`. */
function divisorNear(whole: number, wanted: number): number {
  for (let by = 0; 5 * by <= wanted; by++)
    for (const candidate of [wanted - by, wanted + by]) if (whole % candidate === 0) return candidate;
  return wanted;
}

/**
 * η and μ for cases that the Muon table does not cover. Stronger compression needs less momentum, because error
 * feedback delays part of each update. AdamW and SGD need less because they have long momentum of their own.
 */
function otherRates(inner: RunShape['inner'], codecs: readonly CodecName[]): OuterRates | undefined {
  const parts = codecs.map(codecParts);
  if (parts.some(({ kind }) => kind !== 'numbers')) return { rate: 1, momentum: 0 };
  const oneBit = parts.some(({ numbers }) => numbers === 'sign');
  return inner !== 'muon' || oneBit ? { rate: 0.9, momentum: 0.3 } : undefined;
}

export type { OuterRates };

/** Minimum number of islands for each column of the table. */
const ISLANDS = [1, 2, 3, 8, 16] as const;

/** Each row applies from `rounds` rounds upward. */
const ROWS = [
  { rounds: 30, rate: [0.6, 0.7, 0.8, 0.9, 1], momentum: [0.5, 0.6, 0.7, 0.7, 0.7] },
  { rounds: 12, rate: [0.7, 0.8, 0.95, 1.05, 1.1], momentum: [0.4, 0.5, 0.6, 0.6, 0.6] },
  { rounds: 4, rate: [0.8, 0.95, 1, 1.1, 1.2], momentum: [0.3, 0.3, 0.5, 0.5, 0.5] },
  { rounds: 0, rate: [0.8, 0.8, 0.85, 0.85, 0.85], momentum: [0.3, 0.3, 0.3, 0.3, 0.3] },
] as const;

/**
 * η and μ for Muon in runs without `outer.gainExponent`: tables, images, federations and the stored runs of 0.6.0 and
 * earlier, whose merges are replayed with these values.
 *
 * With more islands the average update has a smaller norm, which allows a higher learning rate (DiLoCo scaling laws,
 * arXiv 2503.09799, finding 4). With few rounds momentum has no time to build up, so a higher η replaces it.
 *
 * @param rounds merges per fragment in the whole run: steps / H
 */
export function outerRatesOf(islands: number, rounds: number): OuterRates {
  const column = ISLANDS.findLastIndex((min) => islands >= min);
  const { rate, momentum } = ROWS.find((row) => rounds >= row.rounds)!;
  return { rate: rate.at(column)!, momentum: momentum.at(column)! };
}

/**
 * Adjusts a run's η and μ from its planned number of islands to the number in one merge, by the table's ratio of η and
 * difference of μ.
 *
 * @param actualRounds the run's rounds, if a measured schedule has made them fewer
 * @returns undefined if the table has the same values for both
 */
export function adjustedRates(
  rates: OuterRates,
  islands: { readonly planned: number; readonly merged: number },
  rounds: number,
  actualRounds = rounds,
): OuterRates | undefined {
  return rescaledRates(rates, outerRatesOf(islands.planned, rounds), outerRatesOf(islands.merged, actualRounds));
}

/** Changes a run's η and μ as a rule's values change from `planned` to `merged`; undefined if those are equal. */
export function rescaledRates(
  { rate, momentum }: OuterRates,
  planned: OuterRates,
  merged: OuterRates,
): OuterRates | undefined {
  if (planned.rate === merged.rate && planned.momentum === merged.momentum) return undefined;
  const shifted = momentum + (merged.momentum - planned.momentum);
  return {
    rate: (rate * merged.rate) / planned.rate,
    momentum: Math.max(0, Math.min(shifted, Math.max(momentum, merged.momentum))),
  };
}
