import { type CodecName, codecParts, type NumberCodecName } from '../protocol/codec-names.ts';
import type { TOPOLOGIES } from '../protocol/run-file/outer-names.ts';
import type { Fragmentation } from './fragments/fragments.ts';
import { isSynchronous } from './round-properties.ts';
import type { Sampling } from './sampling.ts';

/** The settings of an outer strategy. DiLoCo, FedAvg and Decoupled DiLoCo differ only in these. */
export interface OuterSettings {
  /**
   * `measured`: rounds follow measured times, within the limits of `coordinator/core/schedule/round-plan.ts`.
   * `fixed`: no decision depends on speed. Undefined: rounds have `innerSteps` steps, but slow links are adapted to.
   */
  readonly schedule?: 'measured' | 'fixed' | undefined;
  /** Inner steps (H in DiLoCo) between two merges of the same fragment. */
  readonly innerSteps: number;
  /** Inner steps per round grow as this factor × √step, from `innerSteps` up to 100. 0 keeps them constant. */
  readonly innerStepsGrowth: number;
  /** Number of initial steps that are merged after every step, as if H were 1 (a synchronous warm-up). */
  readonly startSteps: number;
  /** Slower islands take fewer inner steps, so that all finish a round together. */
  readonly stepsBySpeed: boolean;
  /** P: number of fragments, which are merged in turn, and how the model is partitioned into them. */
  readonly fragments: number;
  readonly fragmentation: Fragmentation;
  /** Values per slice (`slices.ts`); 0 keeps fragments whole. Undefined: the default size. */
  readonly sliceElements?: number | undefined;
  /** η: outer learning rate. */
  readonly rate: number;
  /** `rate` and `momentum` are for the run's planned islands, and are adjusted to the number in each merge. */
  readonly adaptiveRates?: boolean | undefined;
  /** The outer step and the length of a round follow the islands that train (`elastic.ts`). */
  readonly elastic?: boolean | undefined;
  /** p of a new model's outer step (`elastic.ts`). Undefined: the table of `strategies.ts`. */
  readonly gainExponent?: number | undefined;
  /** With assigned ranges, the inner learning rate grows with the islands up to this factor (`elastic.ts`). */
  readonly maxInnerRateFactor?: number | undefined;
  /** A measured schedule shortens the rounds until the run has this many. Undefined: they have `innerSteps` or more. */
  readonly targetRounds?: number | undefined;
  /** Limit of one island's uploads and downloads for merges, in the whole run. */
  readonly maxTrafficGB?: number | undefined;
  /** An island that joins midway gets another's inner optimizer state. */
  readonly warmStart?: boolean | undefined;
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
  /** Number of islands that must finish their inner steps before the grace period for the others starts. */
  readonly quorum: number | 'all';
  /** Which islands join a merge and get its result: all connected ones, or those that finished their H steps. */
  readonly pull: Pull;
  /** Grace period for stragglers after the quorum is reached. Also limits how long an island waits. */
  readonly graceS: number;
  /** Maximum staleness of an update, in merges. A stale update is relative to the version that it started from. */
  readonly maxStaleness: number;
  /** τ: inner steps that an island may take while its fragment is being merged, before it blocks. */
  readonly overlapSteps: number;
  /**
   * An island whose measured link would keep it waiting trains on during each merge, and keeps those steps
   * (`coordinator/core/schedule/overlap.ts`).
   */
  readonly adaptiveOverlap?: boolean | undefined;
  /** Pass a run of one island to the next with its optimizer state (`protocol/hand-over.ts`). */
  readonly handOver?: boolean | undefined;
  /** Whether islands are assigned ranges of one data order (`protocol/ranges.ts`). Undefined: only with `handOver`. */
  readonly dataAssignment?: 'ranges' | 'shards' | undefined;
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
  /** Weight an update by its island's training examples times its steps, in place of `weighting`. */
  readonly weightByExamples?: boolean | undefined;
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
  /** All codecs but f32 encode differences with error feedback. `downCodec` is ignored if {@link sendsWhole}. */
  readonly upCodec: CodecName;
  /** Requested in its place from islands with a fast uplink. */
  readonly fastLinkCodec?: NumberCodecName | undefined;
  readonly downCodec: CodecName;
  /** Add each payload's compression error to the next, in both directions. Default true (docs/design/decisions.md). */
  readonly errorFeedback?: boolean | undefined;
  /** Sum masked updates from at least `minSites` islands, with values within ±`range`. Undefined: no masking. */
  readonly secureAggregation?: SecureAggregation | undefined;
  /** Requires secure aggregation. Undefined: no noise. */
  readonly differentialPrivacy?: DifferentialPrivacy | undefined;
}

/** Site-level differential privacy: each site clips its update and adds its share of the noise. */
export interface DifferentialPrivacy {
  readonly epsilon: number;
  readonly delta: number;
  readonly clip: number;
  readonly noise: number;
  /** Adapt the clipping norm to the updates (`privacy/differential/adaptive-clip.ts`). */
  readonly adaptiveClip?: true | undefined;
}

export interface SecureAggregation {
  readonly minSites: number;
  readonly range: number;
  /** Maximum ratio of two sites' weights by examples. Default 8. */
  readonly maxWeightRatio?: number | undefined;
  /** For federated analytics: sum integers exactly instead of averaging. */
  readonly whole?: true | undefined;
  /** Give secret shares of the masks to every site. By default, a hash of the sum selects a committee. */
  readonly committee?: 'all' | undefined;
}

/** tokens: w = tokens · tokens-times-rate: w = tokens · (tokens / steps) (Decoupled DiLoCo). */
export type Weighting = 'tokens' | 'tokens-times-rate';

export type Topology = (typeof TOPOLOGIES)[number];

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

export const mergedCodec = (outer: Pick<OuterSettings, 'pull' | 'downCodec' | 'sampling'>): CodecName =>
  sendsWhole(outer) ? 'f32' : outer.downCodec;

/**
 * Whether all islands merge the whole model together, and wait for the result. `adaptiveRates` and `adaptiveOverlap`
 * apply only to such runs.
 */
export const isPlainRounds = (outer: OuterSettings): boolean =>
  isSynchronous(outer) && (outer.sampling ?? outer.secureAggregation ?? outer.shareMomentumEvery) === undefined;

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
  const max = maxInnerSteps(outer);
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

/** Upper limit of an automatically chosen H. */
const MAX_AUTO_INNER_STEPS = 100;

export const grownSteps = (steps: number, min: number, share: number): number =>
  Math.min(steps, Math.max(min, Math.min(MAX_AUTO_INNER_STEPS, Math.round(Math.sqrt(steps) * share))));

/** H of the round that begins at the run's step `runStep`. */
export const innerStepsAt = ({ innerSteps, innerStepsGrowth = 0 }: Growing, runStep: number): number =>
  innerStepsGrowth === 0 ? innerSteps : Math.max(innerSteps, grownSteps(runStep, 1, innerStepsGrowth));

export const maxInnerSteps = ({ innerSteps, innerStepsGrowth = 0 }: Growing): number =>
  innerStepsGrowth === 0 ? innerSteps : Math.max(innerSteps, MAX_AUTO_INNER_STEPS);
