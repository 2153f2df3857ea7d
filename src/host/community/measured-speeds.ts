import { HEADROOMS, perHourMicroOf } from '../../market/core/matching/bidding.ts';
import { speedKeptBy } from '../../market/core/matching/reputation.ts';
import { BROKEN, type LeaseEnd } from '../../market/core/model/lifecycles.ts';
import type { Lease, Market } from '../../market/core/model/state.ts';
import { type OfferTerms, speedFor } from '../../market/core/model/terms.ts';
import type { SpeedSample } from './placer-memory.ts';

/** Predicts a machine's speed from its finished leases. An offer's speed was measured once, on an idle machine. */

const MAX_SAMPLES = 12;
/** The weight of a lease relative to the next newer one. */
const DECAY = 0.7;
/** A lease of a few seconds is mostly start-up, so it says little about the speed of a job of days. */
const PRIOR_S = 60;
/** A smaller bill is mostly rounding, so it does not tell how long the machine trained. */
const MIN_BILL_MICRO = 10;
/** A speed test that differs by more than this factor from an earlier one shows another machine, not other load. */
const MAX_TEST_NOISE = 4;
/** A lease says half as much about a model whose speed differs by this many doublings: other costs dominate there. */
const HALF_RELEVANT_DOUBLINGS = 3;
/** After any other end, the machine may have been asleep or without power for most of the lease. */
const ORDERLY: ReadonlySet<LeaseEnd> = new Set(['run-is-over', 'closed-by-tenant']);
const CUTS: ReadonlySet<LeaseEnd> = new Set([...BROKEN, 'reclaimed', 'replaced']);

/** A sample in terms of the machine's current offer. `offeredS` is what the offer of its time had promised. */
export type CurrentSample = SpeedSample & { readonly offeredS?: number };

/** Adds a machine's leases that have ended. Late receipts correct a lease's sample. @returns newest first */
export function withSamples(
  known: readonly SpeedSample[],
  leases: readonly Lease[],
  contextOf: (lease: Lease) => Pick<SpeedSample, 'wants' | 'accelerator'> = () => ({}),
): readonly SpeedSample[] {
  const ended = leases
    .filter(({ life, tokens }) => life.state === 'closed' && tokens > 0)
    .map((lease) => ({
      ...(known.find((each) => each.lease === lease.id) ?? contextOf(lease)),
      ...sampleOf(lease),
    }));
  const byLease = new Map([...known, ...ended].map((sample) => [sample.lease, sample]));
  return [...byLease.values()].sort((a, b) => b.atS - a.atS).slice(0, MAX_SAMPLES);
}

function sampleOf(lease: Lease): SpeedSample {
  const { id, life, beganS, islands, idleS = 0, tokens, tokensPerS, billedMicro } = lease;
  const [promisedS, perHourMicro] = [tokens / tokensPerS, perHourMicroOf(lease)];
  const isRounded = (perHourMicro * promisedS) / 3_600 < MIN_BILL_MICRO;
  const billedS = isRounded ? promisedS : (3_600 * billedMicro) / perHourMicro;
  const heldS = Math.max(1, islands * (life.sinceS - beganS) - idleS);
  const hasEnd = (ends: ReadonlySet<LeaseEnd>): boolean => life.state === 'closed' && ends.has(life.end);
  return {
    ...{ lease: id, atS: life.sinceS, tokensPerS, promisedS, billedS },
    trainedS: hasEnd(ORDERLY) ? heldS : Math.min(heldS, Math.max(1, billedS)),
    // The scheduler may move a job before the notice period of a reclaimed lease has passed.
    wasCut: lease.reclaimedAtS !== null || hasEnd(CUTS) || (!hasEnd(ORDERLY) && heldS > 2 * billedS),
  };
}

/**
 * A provider tests its speed at every start, and the result varies with the machine's load in those seconds. Samples are
 * restated for the current result, so that its error cancels instead of multiplying the machine's record.
 */
export function forOffer(samples: readonly SpeedSample[], terms: OfferTerms): readonly CurrentSample[] {
  return samples.map((sample) => {
    const gain = sample.wants === undefined ? 1 : speedFor(terms, sample.wants) / sample.tokensPerS;
    const isSameMachine = (sample.accelerator ?? null) === terms.accelerator;
    if (!(isSameMachine && gain <= MAX_TEST_NOISE && gain >= 1 / MAX_TEST_NOISE)) return sample;
    const { tokensPerS, promisedS } = sample;
    return { ...sample, tokensPerS: tokensPerS * gain, promisedS: promisedS / gain, offeredS: promisedS };
  });
}

const doublingsOf = (sample: SpeedSample, tokensPerS: number): number => Math.log2(sample.tokensPerS / tokensPerS);

const weightOf = (sample: SpeedSample, age: number, tokensPerS: number): number =>
  DECAY ** age / (1 + doublingsOf(sample, tokensPerS) ** 2) ** 2;

/** How far the samples apply to a model, from 0 to 1. The merges that slow a tiny one do not slow one of 8 B. */
const relevanceOf = (samples: readonly SpeedSample[], tokensPerS: number): number =>
  Math.max(0, ...samples.map((each) => 1 / (1 + (doublingsOf(each, tokensPerS) / HALF_RELEVANT_DOUBLINGS) ** 4)));

/** How a machine's bills for similar models have varied. */
export interface BillingRecord {
  /** From 0 without a similar lease to 1. */
  readonly relevance: number;
  /** The effective number of leases (Kish), and the variance of the logarithms of their cost factors. */
  readonly leases: number;
  readonly variance: number;
  /** The highest cost factor that the machine's bids have allowed. */
  readonly maxCost: number;
}

/** @param tokensPerS the offered speed for the job's model */
export function billingRecordOf(samples: readonly CurrentSample[], tokensPerS: number): BillingRecord {
  const points = samples
    .map((each, age) => ({
      weight: weightOf(each, age, tokensPerS) * each.promisedS,
      logCost: Math.log(each.billedS / each.promisedS),
    }))
    .filter(({ weight, logCost }) => weight > 0 && Number.isFinite(logCost));
  const maxCost = HEADROOMS[0] * Math.max(1, ...samples.map(({ offeredS = 0, promisedS }) => offeredS / promisedS));
  if (points.length === 0) return { relevance: 0, leases: 1, variance: 0, maxCost };
  const total = points.reduce((sum, { weight }) => sum + weight, 0);
  const meanOf = (value: (point: (typeof points)[number]) => number): number =>
    points.reduce((sum, point) => sum + (point.weight / total) * value(point), 0);
  const mean = meanOf(({ logCost }) => logCost);
  return {
    relevance: relevanceOf(samples, tokensPerS),
    leases: total / meanOf(({ weight }) => weight),
    variance: meanOf(({ logCost }) => (logCost - mean) ** 2),
    maxCost,
  };
}

/**
 * How many times the offered time and cost a job takes. Recent, long leases with a model of similar size count most.
 * @param tokensPerS the offered speed for the job's model
 */
export function correctionOf(
  market: Market,
  provider: string,
  samples: readonly SpeedSample[],
  tokensPerS: number,
): { readonly time: number; readonly cost: number } {
  if (samples.length === 0) {
    const time = 1 / Math.min(1, speedKeptBy(market, provider));
    return { time, cost: Math.min(HEADROOMS[0], time) };
  }
  const total = (key: 'promisedS' | 'trainedS' | 'billedS'): number =>
    samples.reduce((sum, each, age) => sum + weightOf(each, age, tokensPerS) * each[key], 0);
  const cost = (total('billedS') / total('promisedS')) ** relevanceOf(samples, tokensPerS);
  return { cost, time: (total('trainedS') + PRIOR_S * cost) / (total('promisedS') + PRIOR_S) };
}
