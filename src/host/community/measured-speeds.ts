import { HEADROOMS, perHourMicroOf } from '../../market/core/matching/bidding.ts';
import { speedKeptBy } from '../../market/core/matching/reputation.ts';
import type { Lease, Market } from '../../market/core/model/state.ts';
import type { SpeedSample } from './placer-memory.ts';

/** What a machine's finished leases say about its next one. An offer's speed was measured once, on an idle machine. */

const MAX_SAMPLES = 12;
/** The weight of a lease relative to the next newer one. */
const DECAY = 0.7;
/** A lease of a few seconds is mostly start-up, so it says little about the speed of a job of days. */
const PRIOR_S = 60;
/** A smaller bill is mostly rounding, so it does not tell how long the machine trained. */
const MIN_BILL_MICRO = 10;

/** Adds a machine's leases that have ended. Late receipts correct a lease's sample. @returns newest first */
export function withSamples(known: readonly SpeedSample[], leases: readonly Lease[]): readonly SpeedSample[] {
  const ended = leases.filter(({ life, tokens }) => life.state === 'closed' && tokens > 0).map(sampleOf);
  const byLease = new Map([...known, ...ended].map((sample) => [sample.lease, sample]));
  return [...byLease.values()].sort((a, b) => b.atS - a.atS).slice(0, MAX_SAMPLES);
}

function sampleOf(lease: Lease): SpeedSample {
  const { id, life, beganS, islands, idleS = 0, tokens, tokensPerS, billedMicro } = lease;
  const [promisedS, perHourMicro] = [tokens / tokensPerS, perHourMicroOf(lease)];
  return {
    ...{ lease: id, atS: life.sinceS, tokensPerS, promisedS },
    trainedS: Math.max(1, islands * (life.sinceS - beganS) - idleS),
    billedS: (perHourMicro * promisedS) / 3_600 < MIN_BILL_MICRO ? promisedS : (3_600 * billedMicro) / perHourMicro,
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
    samples.reduce((sum, each, age) => {
      const similarity = 1 / (1 + Math.log2(each.tokensPerS / tokensPerS) ** 2);
      return sum + DECAY ** age * similarity ** 2 * each[key];
    }, 0);
  const cost = total('billedS') / total('promisedS');
  return { cost, time: (total('trainedS') + PRIOR_S * cost) / (total('promisedS') + PRIOR_S) };
}
