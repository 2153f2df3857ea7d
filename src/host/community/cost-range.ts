/**
 * The cost of a job as a distribution, of which a quote gives the median and a range. Pure.
 *
 * A job costs its tokens times a machine's offered price, times a factor for how much slower than offered the machine
 * trains. So there are two unknowns:
 *
 * - **The factor.** With leases of similar models it is log-normal around the machine's record, with the scatter of the
 *   fleet's leases. Without them it lies between a machine that beats its speed test and the limit of its bid.
 * - **The machines.** The forecast holds unless this job or one ahead of it loses a machine, which is as likely as in
 *   the recent leases, or the jobs ahead end in another order. The job then goes where the server's recent work went,
 *   and to as many machines as planned.
 */

import { normalCdf } from '../../energy/grid/noise.ts';
import { HEADROOMS } from '../../market/core/matching/bidding.ts';
import type { OfferFit } from './fleet.ts';
import type { Forecast, WorkShare } from './forecast.ts';
import { billingRecordOf } from './measured-speeds.ts';

export interface CostEstimate {
  readonly medianMicro: number;
  readonly lowMicro: number;
  readonly highMicro: number;
}

/** The probability beyond each end, and its standard score. The range is to hold nine jobs of ten, with a margin. */
const TAIL = { probability: 0.04, z: 1.751 };
/** Assumed before any lease: bills vary by a tenth, and one lease in ten is cut. Each counts as so many leases. */
const PRIOR_SCATTER = { sigma: 0.1, leases: 2 };
const PRIOR_CUTS = { share: 0.1, leases: 5 };
/**
 * The chance that a job ahead changes the plan without a cut, by ending early or late or by yielding to a later job. In
 * a simulated queue on five steady machines, the range held 75 % of the jobs without it, and over 90 % with it.
 */
const MIN_REORDERING = 0.1;
/** Assumed: the lowest cost factor of a machine without a record. */
const MIN_UNKNOWN_COST = 0.75;
const RECENT_S = 7 * 86_400;
const BISECTIONS = 50;

/** A log-normal cost with its own spread on each side of the median, and a limit. */
interface Outcome {
  readonly probability: number;
  readonly medianMicro: number;
  readonly sigmas: readonly [below: number, above: number];
  readonly maxMicro: number;
}

const sumOf = <T>(items: readonly T[], value: (item: T) => number): number =>
  items.reduce((sum, item) => sum + value(item), 0);

const recordOf = ({ machine, offeredTokensPerS }: OfferFit) => billingRecordOf(machine.samples, offeredTokensPerS);

/**
 * @param fits the machines that may train the job
 * @param isModelled whether offers describe the job's work. They omit the rollouts of reinforcement learning.
 */
export function costEstimateOf(
  { costMicro, shares }: Pick<Forecast, 'costMicro' | 'shares'>,
  { fits, jobsAhead }: { readonly fits: readonly OfferFit[]; readonly jobsAhead: number },
  nowS: number,
  isModelled = true,
): CostEstimate {
  const recentOf = ({ machine }: OfferFit) => machine.samples.filter(({ atS }) => nowS - atS <= RECENT_S);
  const recent = fits.flatMap(recentOf);
  const cutShare =
    (recent.filter(({ wasCut }) => wasCut).length + PRIOR_CUTS.share * PRIOR_CUTS.leases) /
    (recent.length + PRIOR_CUTS.leases);
  const planned = recent.length === 0 ? 1 : (1 - cutShare) * (1 - Math.max(MIN_REORDERING, cutShare)) ** jobsAhead;
  const variance = pooledVariance(fits);
  // In equal time, a slow machine takes fewer jobs than a fast one.
  const capacityOf = (fit: OfferFit): number => fit.tokensPerS * sumOf(recentOf(fit), ({ trainedS }) => trainedS);
  const outcomes = [
    ...outcomesOf(shares, planned, variance, isModelled),
    ...otherPlacements(shares, fits, capacityOf).flatMap(({ share, probability }) =>
      outcomesOf([share], (1 - planned) * probability, variance, isModelled),
    ),
  ];
  const medianMicro = Math.round(quantileOf(outcomes, 0.5)) || Math.min(1, costMicro);
  return {
    medianMicro,
    lowMicro: Math.min(medianMicro, Math.floor(quantileOf(outcomes, TAIL.probability))),
    highMicro: Math.max(medianMicro, Math.ceil(quantileOf(outcomes, 1 - TAIL.probability))),
  };
}

/**
 * The job's cost if the forecast fails, with one case for each machine that has worked lately. A job on k machines pays
 * the mean of their prices, which scatters √k times less than the price of one.
 */
function otherPlacements(
  planned: readonly WorkShare[],
  fits: readonly OfferFit[],
  capacityOf: (fit: OfferFit) => number,
): readonly { readonly share: WorkShare; readonly probability: number }[] {
  const [tokens, capacity] = [sumOf(planned, (each) => each.tokens), sumOf(fits, capacityOf)];
  const machines = tokens === 0 ? 1 : tokens ** 2 / sumOf(planned, (each) => each.tokens ** 2);
  const meanPrice = sumOf(fits, (fit) => capacityOf(fit) * fit.microPerToken) / capacity;
  return fits
    .filter((fit) => capacityOf(fit) > 0)
    .map((fit) => {
      const price = Math.max(0, meanPrice + (fit.microPerToken - meanPrice) / Math.sqrt(machines));
      return { share: { fit, tokens, costMicro: tokens * price }, probability: capacityOf(fit) / capacity };
    });
}

/** The variance of one lease's log cost around its machine's mean. One machine has too few leases to tell. */
function pooledVariance(fits: readonly OfferFit[]): number {
  const records = fits.map(recordOf);
  const squares = sumOf(records, ({ relevance, leases, variance }) => relevance * leases * variance);
  const freedom = sumOf(records, ({ relevance, leases }) => relevance * (leases - 1));
  return (squares + PRIOR_SCATTER.leases * PRIOR_SCATTER.sigma ** 2) / (freedom + PRIOR_SCATTER.leases);
}

/** One division of the work, if the machines' records apply and if they do not. Their errors are taken to add up. */
function outcomesOf(
  shares: readonly WorkShare[],
  probability: number,
  variance: number,
  isModelled: boolean,
): readonly Outcome[] {
  const medianMicro = sumOf(shares, ({ costMicro }) => costMicro);
  if (medianMicro === 0) return [{ probability, medianMicro, sigmas: [1, 1], maxMicro: 0 }];
  const parts = shares.map(({ fit, costMicro }) => ({ ...recordOf(fit), ...fit, weight: costMicro / medianMicro }));
  const meanOf = (value: (part: (typeof parts)[number]) => number): number =>
    sumOf(parts, (part) => part.weight * value(part));
  const relevance = isModelled ? meanOf((part) => part.relevance) : 0;
  // The mean of a few leases is uncertain too.
  const sigma = meanOf(({ leases }) => Math.sqrt(variance * (1 + 1 / leases)));
  const perOffered = meanOf(({ costFactor }) => 1 / costFactor);
  const unknownSigma = (factor: number): number => Math.max(sigma, Math.abs(Math.log(factor * perOffered)) / TAIL.z);
  const maxMicro =
    medianMicro *
    Math.max(
      1,
      meanOf(({ maxCost, costFactor }) => maxCost / costFactor),
    );
  return [
    { probability: probability * relevance, medianMicro, sigmas: [sigma, sigma], maxMicro },
    {
      ...{ probability: probability * (1 - relevance), medianMicro, maxMicro },
      sigmas: [unknownSigma(MIN_UNKNOWN_COST), unknownSigma(HEADROOMS[0])],
    },
  ];
}

function quantileOf(outcomes: readonly Outcome[], probability: number): number {
  const upTo = (micro: number): number =>
    sumOf(outcomes, ({ probability: weight, medianMicro, sigmas, maxMicro }) =>
      micro >= maxMicro
        ? weight
        : weight * normalCdf(Math.log(micro / medianMicro) / sigmas[micro < medianMicro ? 0 : 1]),
    );
  let [low, high] = [0, Math.max(...outcomes.map(({ maxMicro }) => maxMicro))];
  for (let step = 0; step < BISECTIONS; step++) {
    const middle = (low + high) / 2;
    if (upTo(middle) >= probability) high = middle;
    else low = middle;
  }
  return high;
}
