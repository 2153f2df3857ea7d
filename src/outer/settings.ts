import { type CodecName, codecParts } from '../protocol/codec-names.ts';
import { isEndless } from '../protocol/run-file/endless.ts';
import type { FRAGMENTATIONS, STRATEGY_NAMES, TOPOLOGIES } from '../protocol/run-file/outer-names.ts';
import { type OuterRates, outerRatesOf } from './outer-rates.ts';
import type { Sampling } from './sampling.ts';

/** The settings of an outer strategy. DiLoCo, FedAvg and Decoupled DiLoCo differ only in these. */
export interface OuterSettings {
  /** H: inner steps between two merges of the same fragment. */
  readonly innerSteps: number;
  /** c: H grows as c · √step, from `innerSteps` up to 100. 0 keeps H constant. */
  readonly innerStepsGrowth: number;
  /** Number of initial steps that are merged after every step, as if H were 1 (a synchronous warm-up). */
  readonly startSteps: number;
  /** Slower islands take fewer inner steps, so that all finish a round together. */
  readonly stepsBySpeed: boolean;
  /** P: number of fragments, which are merged in turn, and how the model is partitioned into them. */
  readonly fragments: number;
  readonly fragmentation: Fragmentation;
  /** η: outer learning rate. */
  readonly rate: number;
  /** The outer optimizer: a name from `optimizers/by-name.ts`. */
  readonly optimizer: string;
  /** μ: outer momentum, or β₁ of the adaptive optimizers. */
  readonly momentum: number;
  /** N of delayed Nesterov: merges between momentum updates. */
  readonly momentumPeriod: number;
  /** β₂ and τ of the adaptive optimizers. */
  readonly secondMomentum: number;
  readonly adaptivity: number;
  /**
   * γ: the final model averages all merged versions, with weight n^γ for the n-th (polynomial-decay averaging, Shamir
   * and Zhang, arXiv 1212.1824, section 4). That covers about the last 1/(γ + 1) of the run. 0 uses the last version.
   */
  readonly tailAverage: number;
  /** Rounds between averages of the inner optimizer's momentum (`shared-momentum.ts`). Undefined: never. */
  readonly shareMomentumEvery?: number | undefined;
  /** Number of islands that must finish their H steps before the grace period starts. */
  readonly quorum: number | 'all';
  /**
   * Which islands take part in a merge and receive its result: all connected ones, or only those that finished their H
   * steps.
   */
  readonly pull: Pull;
  /** Grace period for stragglers after the quorum is reached. Also limits how long an island waits. */
  readonly graceS: number;
  /**
   * Maximum staleness of an update, in merges. A stale update is a difference from the version that it started from.
   */
  readonly maxStaleness: number;
  /** τ: inner steps that an island may take while its fragment is being merged, before it blocks. */
  readonly overlapSteps: number;
  /**
   * Snapshot a fragment exactly at its scheduled step and apply the result τ steps later (Streaming DiLoCo, arXiv
   * 2501.18512, algorithm 2); the τ steps count toward H. Otherwise the snapshot is taken on request, the result is
   * applied on arrival, and H counts from then.
   */
  readonly exactOverlap: boolean;
  /** α: fraction of its local parameters that an island keeps when a merged fragment arrives. */
  readonly localShare: number;
  /**
   * Keep the progress made since the upload when the merged fragment arrives, θ ← θ_global + (θ − θ_uploaded), and
   * count it toward the next merge. If the upload missed the merge, all local progress is kept.
   */
  readonly carryOver: boolean;
  /** An island applies a merged fragment at its next upload, not on arrival. */
  readonly oneStepDelay: boolean;
  readonly weighting: Weighting;
  /** Weight multiplier by island name. Default 1. */
  readonly siteWeights?: Readonly<Record<string, number>> | undefined;
  /** a: an update that is s merges stale is weighted by (1 + s)⁻ᵃ (Xie et al., arXiv 1903.03934, section 5.2). */
  readonly stalenessDiscount?: number | undefined;
  /** Client sampling. Undefined: all islands train every round. */
  readonly sampling?: Sampling | undefined;
  /** `star`: the coordinator sums the updates. `butterfly`: islands that can reach each other sum them peer to peer. */
  readonly topology: Topology;
  /** The averaging rule: a name from `averaging/by-name.ts`. */
  readonly averaging: string;
  /** Fraction of Byzantine islands that the robust rules must tolerate. */
  readonly faultyShare: number;
  /** Updates are clipped to this multiple of the median norm. */
  readonly normBound: number;
  /** μ of FedProx: strength of the proximal term that pulls inner steps toward the latest global parameters. */
  readonly proximal: number;
  /**
   * Upload and download codecs. All but f32 encode differences with error feedback. {@link sendsWhole} says when
   * `downCodec` is ignored.
   */
  readonly upCodec: CodecName;
  readonly downCodec: CodecName;
  /**
   * Add each payload's compression error to the next, in both directions. Default true (docs/design/decisions.md).
   */
  readonly errorFeedback?: boolean | undefined;
  /**
   * Sum masked updates from at least `minSites` islands, with values within ±`range`. Undefined: updates are not
   * masked.
   */
  readonly secureAggregation?: SecureAggregation | undefined;
  /** Requires secure aggregation. Undefined: no noise. */
  readonly differentialPrivacy?: DifferentialPrivacy | undefined;
}

/**
 * Site-level differential privacy: each site clips its update and adds its share of the noise (`privacy/differential`).
 */
export interface DifferentialPrivacy {
  readonly epsilon: number;
  readonly delta: number;
  readonly clip: number;
  readonly noise: number;
  /** Adapt the clipping norm to the updates (`privacy/differential/clip.ts`). */
  readonly adaptiveClip?: true | undefined;
}

export interface SecureAggregation {
  readonly minSites: number;
  readonly range: number;
  /** For federated analytics: sum integers exactly instead of averaging. */
  readonly whole?: true | undefined;
  /** Give secret shares of the masks to every site. By default, a hash of the sum selects a committee. */
  readonly committee?: 'all' | undefined;
}

/** tokens: w = tokens (FedAvg) · tokens-times-rate: w = tokens · (tokens / steps) (Decoupled DiLoCo). */
export type Weighting = 'tokens' | 'tokens-times-rate';

export type Topology = (typeof TOPOLOGIES)[number];

/** `balanced`: nearly equal sizes. `sequential`: adjacent layers. `strided`: every P-th layer. */
export type Fragmentation = (typeof FRAGMENTATIONS)[number];

export type Pull = 'present' | 'due';

/**
 * Whether merged fragments are sent as full float32 parameters. This is needed when only some islands receive each
 * merge, because the others would lack the base of the next difference.
 */
export const sendsWhole = ({
  pull,
  downCodec,
  sampling,
}: Pick<OuterSettings, 'pull' | 'downCodec' | 'sampling'>): boolean =>
  downCodec === 'f32' || pull === 'due' || sampling !== undefined;

/** The codec actually used for merged fragments. */
export const mergedCodec = (outer: Pick<OuterSettings, 'pull' | 'downCodec' | 'sampling'>): CodecName =>
  sendsWhole(outer) ? 'f32' : outer.downCodec;

/** The run's top-k or low-rank codec, if it has one. */
export const sparseCodecOf = ({
  upCodec,
  downCodec,
}: Pick<OuterSettings, 'upCodec' | 'downCodec'>): CodecName | undefined =>
  [upCodec, downCodec].find((codec) => codecParts(codec).kind !== 'numbers');

/** Runs started by earlier versions have no `innerStepsGrowth`. */
type Growing = Pick<OuterSettings, 'innerSteps'> & Partial<Pick<OuterSettings, 'innerStepsGrowth'>>;

/** Number of merges per fragment in `steps` steps of a synchronous run. */
export function roundsIn(steps: number, outer: Growing & Pick<OuterSettings, 'startSteps'>): number {
  const max = mostInnerSteps(outer);
  let [at, rounds] = [Math.min(outer.startSteps, steps), Math.min(outer.startSteps, steps)];
  while (at < steps && innerStepsAt(outer, at) < max) {
    const length = innerStepsAt(outer, at);
    // Skip all rounds of the same length at once: with slow growth there may be a billion.
    const until = Math.min(steps, Math.max(at + 1, ((length + 0.5) / outer.innerStepsGrowth!) ** 2));
    const alike = Math.ceil((until - at) / length);
    at += alike * length;
    rounds += alike;
  }
  return rounds + Math.max(0, Math.ceil((steps - at) / max));
}

export type Strategy = (typeof STRATEGY_NAMES)[number];

/**
 * The facts that a strategy's defaults depend on: expected islands, steps per island, inner optimizer, and any explicit
 * H and codecs.
 */
export interface RunShape {
  readonly islands: number;
  readonly steps: number;
  readonly inner: 'muon' | 'adamw' | 'sgd';
  readonly innerSteps?: number | undefined;
  readonly upCodec?: CodecName | undefined;
  readonly downCodec?: CodecName | undefined;
  /** Whether 2-bit updates were measured to suit this kind of run. Such runs use Muon and name no codec. */
  readonly twoBits?: boolean;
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
 * one step on the combined batch. Muon and AdamW step on local gradients before averaging, which raises Muon's loss by
 * 1.4% over a single optimizer (bench/results/quality.md, short-rounds).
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
 * The `auto` strategy (measurements: docs/design/decisions.md). H is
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
  const rates = outerRatesOf(islands, steps / (run.innerSteps ?? length.innerSteps));
  if (!twoBits)
    return { ...ROUNDS, ...length, ...(otherRates(inner, [upCodec, downCodec]) ?? rates), upCodec, downCodec };
  const rate = Number((rates.rate / INT2_RETAINED_FRACTION).toFixed(2));
  return { ...ROUNDS, ...length, ...rates, rate, upCodec: 'int2', downCodec: 'int2', errorFeedback: false };
}

/** Approximate fraction of an update's magnitude that survives int2 upload and download without error feedback. */
const INT2_RETAINED_FRACTION = 0.75;

/** Upper limit of an automatically chosen H. */
const MAX_AUTO_INNER_STEPS = 100;

const grownSteps = (steps: number, min: number, share: number): number =>
  Math.min(steps, Math.max(min, Math.min(MAX_AUTO_INNER_STEPS, Math.round(Math.sqrt(steps) * share))));

/** H of the round that begins at the run's step `runStep`. */
export const innerStepsAt = ({ innerSteps, innerStepsGrowth = 0 }: Growing, runStep: number): number =>
  innerStepsGrowth === 0 ? innerSteps : Math.max(innerSteps, grownSteps(runStep, 1, innerStepsGrowth));

/** The largest H of a run. */
export const mostInnerSteps = ({ innerSteps, innerStepsGrowth = 0 }: Growing): number =>
  innerStepsGrowth === 0 ? innerSteps : Math.max(innerSteps, MAX_AUTO_INNER_STEPS);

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
