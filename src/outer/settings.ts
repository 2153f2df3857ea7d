import { type CodecName, codecParts } from '../protocol/codec-names.ts';
import { isEndless } from '../protocol/run-file/endless.ts';
import type { FRAGMENTATIONS, STRATEGY_NAMES, TOPOLOGIES } from '../protocol/run-file/outer-names.ts';
import { type OuterRates, outerRatesOf } from './outer-rates.ts';
import type { Sampling } from './sampling.ts';

/** What an outer strategy is made of. DiLoCo, FedAvg and Decoupled DiLoCo differ in nothing else. */
export interface OuterSettings {
  /** H: inner steps between two merges of the same fragment. */
  readonly innerSteps: number;
  /** c: H grows with the run, as c · √step, from `innerSteps` up to 100; 0: it stays. */
  readonly innerStepsGrowth: number;
  /** Steps at the beginning of the run that are merged one by one, as if H were 1 (a short synchronous start). */
  readonly startSteps: number;
  /** Whether a slower island takes fewer of them, so that all are due together. */
  readonly stepsBySpeed: boolean;
  /** P: fragments that are merged in turn, and how they are cut. */
  readonly fragments: number;
  readonly fragmentation: Fragmentation;
  /** η, the outer optimizer's rate. */
  readonly rate: number;
  /** Which optimizer steps along the averaged pseudo-gradient: a name of `optimizers/by-name.ts`. */
  readonly optimizer: string;
  /** μ, its momentum; β₁ of the adaptive ones. */
  readonly momentum: number;
  /** N of delayed Nesterov: merges from one momentum step to the next. */
  readonly momentumPeriod: number;
  /** β₂ and τ of the adaptive ones. */
  readonly secondMomentum: number;
  readonly adaptivity: number;
  /**
   * γ: what a run is to end with is the mean of all that it merged, of which the n-th weighs n^γ (polynomial-decay averaging, Shamir and Zhang, arXiv
   * 1212.1824, section 4): about the last (γ + 1)-th of them. 0: it ends with the last.
   */
  readonly tailAverage: number;
  /** Rounds from one average of the islands' inner momentum to the next (`shared-momentum.ts`); undefined: each keeps its own. */
  readonly shareMomentumEvery?: number | undefined;
  /** How many islands have to be due before the grace window opens. */
  readonly quorum: number | 'all';
  /** Who takes part in a merge and gets its result: all who are there, or those who are due. */
  readonly pull: Pull;
  /** How long the window stays open for the others, and how long an island holds at most. */
  readonly graceS: number;
  /** How many merges a contribution's base may lie behind; its difference is then the one to its own base. */
  readonly maxStaleness: number;
  /** τ: inner steps that an island goes on with while its fragment is being merged; then it holds. */
  readonly overlapSteps: number;
  /**
   * Whether a fragment is read at the very step at which it is due, and written τ steps later (Streaming DiLoCo, arXiv 2501.18512, algorithm 2): τ lies
   * inside H, and schedule and data go on. Otherwise it is read when the island is asked, written on arrival, and H counts from there.
   */
  readonly exactOverlap: boolean;
  /** α: share of its own parameters that an island keeps when a merged fragment arrives. */
  readonly localShare: number;
  /**
   * What an island trained since it handed in is kept when the merged fragment arrives, θ ← θ_global + (θ − θ_handed in), and counts towards the next
   * merge. So is all that it trained when what it handed in came too late.
   */
  readonly carryOver: boolean;
  /** An island takes a merged fragment when it next contributes, and not when it arrives. */
  readonly oneStepDelay: boolean;
  readonly weighting: Weighting;
  /** By an island's name, what its contributions count beside the others'; 1 where it is not named. */
  readonly siteWeights?: Readonly<Record<string, number>> | undefined;
  /** a: a contribution whose base is s merges old weighs (1 + s)⁻ᵃ as much (Xie et al., arXiv 1903.03934, section 5.2). */
  readonly stalenessDiscount?: number | undefined;
  /** Some of the islands train each round; undefined: all. */
  readonly sampling?: Sampling | undefined;
  /** star: islands hand in to the coordinator, which adds up · butterfly: those that reach one another add up among each other. */
  readonly topology: Topology;
  /** How the islands' pseudo-gradients become one: a name of `averaging/by-name.ts`. */
  readonly averaging: string;
  /** Share of islands that the robust rules are to survive. */
  readonly faultyShare: number;
  /** How many times the median length a contribution may have; longer ones are scaled down to it. */
  readonly normBound: number;
  /** μ of FedProx: how strongly an inner step is pulled towards the newest global parameters. */
  readonly proximal: number;
  /** Codec from island to coordinator, and back; all but f32 carry differences with error feedback. What the latter is good for: {@link sendsWhole}. */
  readonly upCodec: CodecName;
  readonly downCodec: CodecName;
  /** Whether what a codec left out of one difference is added to the next, both ways; undefined: it is (docs/design/decisions.md). */
  readonly errorFeedback?: boolean | undefined;
  /** Updates are added up under masks, of so many islands at least, each number within the range; undefined: in the clear. */
  readonly secureAggregation?: SecureAggregation | undefined;
  /** In secure sums alone; undefined: without noise. */
  readonly differentialPrivacy?: DifferentialPrivacy | undefined;
}

/** Sites clip their updates, and each adds its part of the noise (`privacy/differential`). */
export interface DifferentialPrivacy {
  readonly epsilon: number;
  readonly delta: number;
  readonly clip: number;
  readonly noise: number;
  /** The clip follows the length of updates (`privacy/differential/clip.ts`). */
  readonly adaptiveClip?: true | undefined;
}

export interface SecureAggregation {
  readonly minSites: number;
  readonly range: number;
  /** Of a question: whole numbers are added up, and no mean is made of them. */
  readonly whole?: true | undefined;
  /** Who holds shares of the masks: every site, or some that the sum's hash chooses. */
  readonly committee?: 'all' | undefined;
}

/** tokens: w = tokens (FedAvg) · tokens-times-rate: w = tokens · (tokens / steps) (Decoupled DiLoCo). */
export type Weighting = 'tokens' | 'tokens-times-rate';

export type Topology = (typeof TOPOLOGIES)[number];

/** balanced: nearly equal bytes · sequential, strided: whole layers, neighbours together or apart. */
export type Fragmentation = (typeof FRAGMENTATIONS)[number];

export type Pull = 'present' | 'due';

/**
 * Whether merged fragments travel whole, in float32. Where only some islands get one, those that are due or that train next, the others miss it: a difference would then be to
 * something that they do not have.
 */
export const sendsWhole = ({
  pull,
  downCodec,
  sampling,
}: Pick<OuterSettings, 'pull' | 'downCodec' | 'sampling'>): boolean =>
  downCodec === 'f32' || pull === 'due' || sampling !== undefined;

/** What merged fragments are sent in. */
export const mergedCodec = (outer: Pick<OuterSettings, 'pull' | 'downCodec' | 'sampling'>): CodecName =>
  sendsWhole(outer) ? 'f32' : outer.downCodec;

/** One of a run's codecs that sends only some numbers, or factors, where it has such. */
export const sparseCodecOf = ({
  upCodec,
  downCodec,
}: Pick<OuterSettings, 'upCodec' | 'downCodec'>): CodecName | undefined =>
  [upCodec, downCodec].find((codec) => codecParts(codec).kind !== 'numbers');

/** Of runs that an earlier version began nothing is written that grows. */
type Growing = Pick<OuterSettings, 'innerSteps'> & Partial<Pick<OuterSettings, 'innerStepsGrowth'>>;

/** How often each fragment is merged in so many steps, where islands are merged together. */
export function roundsIn(steps: number, outer: Growing & Pick<OuterSettings, 'startSteps'>): number {
  const most = mostInnerSteps(outer);
  let [at, rounds] = [Math.min(outer.startSteps, steps), Math.min(outer.startSteps, steps)];
  while (at < steps && innerStepsAt(outer, at) < most) {
    const length = innerStepsAt(outer, at);
    // Where H grows slowly, a billion rounds may have the same length.
    const until = Math.min(steps, Math.max(at + 1, ((length + 0.5) / outer.innerStepsGrowth!) ** 2));
    const alike = Math.ceil((until - at) / length);
    at += alike * length;
    rounds += alike;
  }
  return rounds + Math.max(0, Math.ceil((steps - at) / most));
}

export type Strategy = (typeof STRATEGY_NAMES)[number];

/** What a strategy may depend on: how many islands are expected, how many inner steps each is to take, by which optimizer, and how often and in what updates travel where that is said. */
export interface RunShape {
  readonly islands: number;
  readonly steps: number;
  readonly inner: 'muon' | 'adamw' | 'sgd';
  readonly innerSteps?: number | undefined;
  readonly upCodec?: CodecName | undefined;
  readonly downCodec?: CodecName | undefined;
  /** Whether it is one of the runs that two bits a number were measured to suit; they have Muon, and name no codec. */
  readonly twoBits?: boolean;
}

/** One fragment, everybody, weighted by tokens, all in float32. */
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
 * The settings that each name stands for: the papers', where they say.
 *
 * - auto: what our measurements argue for ({@link chooseSettings}).
 * - fedavg: a plain average (McMahan et al., arXiv 1602.05629) · fedavgm: with momentum 0.9 on the server (Hsu et al.,
 *   arXiv 1909.06335) · fedadam, fedyogi: with β₁ 0.9, β₂ 0.99, τ 10⁻³ and η 10⁻² (Reddi et al., arXiv 2003.00295, appendix D) ·
 *   fedprox: with a proximal term inside (Li et al., arXiv 1812.06127, of whose 0.001 to 1 this is the second) ·
 *   scaffold: fedavg whose islands correct their steps by control variates (Karimireddy et al., arXiv 1910.06378).
 * - diloco: Nesterov, H 500, η 0.7, μ 0.9 (arXiv 2311.08105) · muloco: the same with Muon inside; H 30, η 0.7 and the μ 0.5 that
 *   served it best in a speed run (arXiv 2505.23725; KellerJordan/modded-nanogpt, pull request 277).
 * - data-parallel: the synchronous baseline, everything in float32 after every step, and nobody goes on before. With SGD without
 *   momentum inside it is one step on the batches of all. Muon and AdamW step on each island's own gradient before parameters are
 *   averaged: Muon's loss is then 1.4 % above that of one optimizer with all batches (bench/results/quality.md, short-rounds).
 * - streaming: fragments of layers in turn, read and written by the paper's timetable, mixed by halves, four bits up (arXiv 2501.18512: H 100,
 *   η 0.4, α 0.5).
 * - decoupled: fragments on a minimum quorum, overlapped with training, so that nobody holds (arXiv 2604.21428).
 * - dilocox: the merge of a round is taken one round later, low rank and four bits (arXiv 2506.21263).
 * - sparseloco: one number in 64, four bits each; error feedback does momentum's work (arXiv 2508.15706: η 1).
 * - async: islands one by one, each as many steps as its speed allows, delayed Nesterov over as many as there are islands
 *   (arXiv 2401.09135: η 0.7, μ 0.9).
 * - fedbuff: whenever ten islands have handed in, those are merged, older work for less; nobody waits for the slow (Nguyen et al., arXiv 2106.06639).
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
 * The default, by the measurements in docs/design/decisions.md: H grows with the square root of the run's
 * length (a fifth more or less, so that rounds end with the run), from 5 at 400 steps to 100; no synchronous start. In two bits nothing is fed back. In four
 * bits islands with Muon have rounds twice as long, for the same bytes. Without an end H grows with the run (docs/design/decisions.md).
 */
export function chooseSettings(run: RunShape): OuterSettings {
  const { islands, steps, inner, twoBits = false, upCodec = 'int4', downCodec = 'int4' } = run;
  const [least, share] = inner === 'muon' && !twoBits ? [10, 1 / 2] : [5, 1 / 4];
  const length = isEndless(steps)
    ? { innerSteps: least, innerStepsGrowth: share }
    : { innerSteps: divisorNear(steps, grownSteps(steps, least, share)) };
  const rates = outerRatesOf(islands, steps / (run.innerSteps ?? length.innerSteps));
  if (!twoBits)
    return { ...ROUNDS, ...length, ...(otherRates(inner, [upCodec, downCodec]) ?? rates), upCodec, downCodec };
  const rate = Number((rates.rate / LEFT_BY_TWO_BITS).toFixed(2));
  return { ...ROUNDS, ...length, ...rates, rate, upCodec: 'int2', downCodec: 'int2', errorFeedback: false };
}

/** About so much of an update arrives that went up and came down in int2 without error feedback. */
const LEFT_BY_TWO_BITS = 0.75;

/** No round grows longer. */
const MOST_GROWN = 100;

const grownSteps = (steps: number, least: number, share: number): number =>
  Math.min(steps, Math.max(least, Math.min(MOST_GROWN, Math.round(Math.sqrt(steps) * share))));

/** H of the round that begins at the run's step `runStep`. */
export const innerStepsAt = ({ innerSteps, innerStepsGrowth = 0 }: Growing, runStep: number): number =>
  innerStepsGrowth === 0 ? innerSteps : Math.max(innerSteps, grownSteps(runStep, 1, innerStepsGrowth));

/** The longest round that a run may have. */
export const mostInnerSteps = ({ innerSteps, innerStepsGrowth = 0 }: Growing): number =>
  innerStepsGrowth === 0 ? innerSteps : Math.max(innerSteps, MOST_GROWN);

/** A divisor of `whole` that differs from `wanted` by a fifth at most, the nearest; where there is none, `wanted`. */
function divisorNear(whole: number, wanted: number): number {
  for (let by = 0; 5 * by <= wanted; by++)
    for (const candidate of [wanted - by, wanted + by]) if (whole % candidate === 0) return candidate;
  return wanted;
}

/**
 * η and μ where Muon's do not hold. The less of a difference travels at once, the less momentum: what error feedback holds back comes late, and momentum has run on
 * without it by then. AdamW and SGD have a long momentum of their own.
 */
function otherRates(inner: RunShape['inner'], codecs: readonly CodecName[]): OuterRates | undefined {
  const parts = codecs.map(codecParts);
  if (parts.some(({ kind }) => kind !== 'numbers')) return { rate: 1, momentum: 0 };
  const oneBit = parts.some(({ numbers }) => numbers === 'sign');
  return inner !== 'muon' || oneBit ? { rate: 0.9, momentum: 0.3 } : undefined;
}
