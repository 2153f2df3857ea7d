import { ALL_APPROVED } from '../../../exchange/protocol/run-file/market.ts';
import { formatCredits } from '../ledger/money.ts';
import { chosenPlan, fitsGpus, type GpuPlan, plansFor, STREAMING_NOTE, streamsBase } from '../model/gpu-plans.ts';
import type { Market, Offer } from '../model/state.ts';
import {
  ANY_ACCELERATOR,
  CAPABILITY_PREFIX,
  type OfferTerms,
  type OrderRequirements,
  overlap,
  perMTokensMicro,
  speedFor,
  type Window,
} from '../model/terms.ts';
import { HEADROOMS } from './bidding.ts';
import { isAudited, reliabilityOf, speedKeptBy } from './reputation.ts';
import { mayRun, type Registry } from './trust.ts';

/**
 * Bid screening, as in Akash's AEP-67: which offers match an order, and which requirement excluded each of the others,
 * so that a tenant knows what to relax.
 */
export const CONDITIONS = [
  'speed',
  'memory',
  'accelerator',
  'uplink',
  'region',
  'attributes',
  'price',
  'carbon',
  'reliability',
  'audits',
  'hours',
  'assignment',
  'approval',
] as const;
export type Condition = (typeof CONDITIONS)[number];

type TrackRecords = Pick<Market, 'reputations' | 'audits'> & Registry;

/** An offer's expected throughput, total price and carbon intensity for one order. */
export interface Expected {
  readonly tokensPerS: number;
  readonly perMTokensMicro: number;
  readonly perHourMicro: number;
  readonly gPerKWh: number;
}

export type Screened =
  | { readonly offer: Offer; readonly fails: readonly Condition[]; readonly expected: Expected }
  | { readonly offer: Offer; readonly fails: readonly []; readonly expected: Expected };

const NOW_S = 1;

/** The offer's windows that overlap the order's hours or, without hours, the present. */
function windowsIn({ windows, islands, perHourMicro, gPerKWh }: OfferTerms, wants: OrderRequirements, nowS: number) {
  const hours = wants.hours ?? { fromS: nowS, untilS: nowS + NOW_S };
  if (windows.length === 0) return [{ ...hours, islands, perHourMicro, gPerKWh, chance: 1 }];
  return windows.filter((window) => overlap(window, hours));
}

/** The overlapping windows within the order's price and carbon limits. One cloudy day does not exclude an offer. */
export const fittingIn = (terms: OfferTerms, wants: OrderRequirements, nowS: number): readonly Window[] =>
  windowsIn(terms, wants, nowS).filter(
    ({ perHourMicro, gPerKWh }) =>
      isClean(wants, gPerKWh) &&
      isCheap(wants, { perHourMicro, perMTokensMicro: workPriceMicro(terms, wants, perHourMicro) }),
  );

/** The token price, from the machine's own throughput. Time spent waiting for the run does not raise it. */
export const workPriceMicro = (terms: OfferTerms, wants: OrderRequirements, perHourMicro: number): number =>
  perMTokensMicro({ price: { perMTokensMicro: 0, perHourMicro }, tokensPerS: speedFor(terms, wants) });

/**
 * The token price that a tenant can expect to pay. An island that is slower than its estimate is paid by the hour,
 * up to the margin of its bid, so its tokens cost more than `workPriceMicro`.
 */
export const billedPriceMicro = (market: TrackRecords, provider: string, priceMicro: number): number =>
  priceMicro * Math.min(HEADROOMS[0], 1 / Math.min(1, speedKeptBy(market, provider)));

export function expectedOf(
  market: TrackRecords,
  { provider, terms }: Offer,
  wants: OrderRequirements,
  nowS: number,
): Expected {
  const fitting = fittingIn(terms, wants, nowS);
  const there = fitting.length > 0 ? fitting : windowsIn(terms, wants, nowS);
  // Use the highest price and carbon intensity of all windows, so that the figures hold for each.
  const [perHourMicro, gPerKWh] =
    there.length === 0
      ? [terms.perHourMicro, terms.gPerKWh]
      : [Math.max(...there.map((each) => each.perHourMicro)), Math.max(...there.map((each) => each.gPerKWh))];
  return {
    tokensPerS: speedFor(terms, wants) * Math.min(1, speedKeptBy(market, provider)),
    gPerKWh,
    perHourMicro,
    perMTokensMicro: workPriceMicro(terms, wants, perHourMicro),
  };
}

interface Candidate {
  readonly market: TrackRecords;
  readonly offer: Offer;
  readonly wants: OrderRequirements;
  readonly expected: Expected;
  readonly nowS: number;
}
const atLeast = (has: number | null, wanted: number | undefined): boolean =>
  wanted === undefined || (has ?? 0) >= wanted;

type GpuMemory = NonNullable<OrderRequirements['acceleratorMemory']>[number];

const hasGpuMemory = (offer: OfferTerms, needed: GpuMemory): boolean =>
  plansFor(offer, { acceleratorMemory: [needed] })?.some((plan) => fitsGpus(offer, plan)) ??
  atLeast(offer.acceleratorMemoryGB ?? 0, needed.minGB);

/** GPUs that are too small for every plan fail only the condition `accelerator`. */
function hasMemory(offer: OfferTerms, wants: OrderRequirements): boolean {
  const plans = plansFor(offer, wants);
  if (plans === undefined) return atLeast(offer.memoryGB, wants.memoryGB);
  return chosenPlan(offer, wants) !== undefined || !plans.some((plan) => fitsGpus(offer, plan));
}

function hasAccelerators(
  offer: OfferTerms,
  { accelerator, acceleratorModels, acceleratorCount, acceleratorMemory = [] }: OrderRequirements,
): boolean {
  const { accelerator: model, acceleratorVendor: vendor } = offer;
  const is = (name: string): boolean =>
    name === model || name === vendor || (name === ANY_ACCELERATOR && model !== null);
  return (
    (accelerator === undefined || is(accelerator)) &&
    (acceleratorModels === undefined || acceleratorModels.some(is)) &&
    acceleratorMemory.every((each) => !is(each.accelerator) || hasGpuMemory(offer, each)) &&
    atLeast(model === null ? 0 : (offer.acceleratorCount ?? 1), acceleratorCount)
  );
}

const CHECKS: Readonly<Record<Condition, (asked: Candidate) => boolean>> = {
  speed: ({ expected, wants }) => atLeast(expected.tokensPerS, wants.tokensPerS),
  memory: ({ offer, wants }) => hasMemory(offer.terms, wants),
  accelerator: ({ offer, wants }) => hasAccelerators(offer.terms, wants),
  uplink: ({ offer, wants }) => atLeast(offer.terms.uplinkMbitPerS, wants.uplinkMbitPerS),
  region: ({ offer: { terms }, wants: { regions } }) =>
    regions === undefined || regions.some((each) => each.toLowerCase() === terms.region?.toLowerCase()),
  attributes: ({ offer: { terms }, wants: { attributes } }) =>
    attributes === undefined ||
    Object.entries(attributes).every(
      ([name, value]) => Object.hasOwn(terms.attributes, name) && terms.attributes[name] === value,
    ),
  price: ({ wants, expected }) => isCheap(wants, expected),
  carbon: ({ wants, expected }) => isClean(wants, expected.gPerKWh),
  reliability: ({ market, offer, wants }) =>
    wants.minReliability === undefined ||
    // Compare whole percentages, so that 0.67 admits a new provider with 2/3.
    Math.round(100 * reliabilityOf(market, offer.provider)) >= Math.round(100 * wants.minReliability),
  audits: ({ market, offer, wants, nowS }) =>
    wants.signedBy === undefined || isAudited(market, offer, wants.signedBy, nowS),
  hours: ({ offer, wants, nowS }) => windowsIn(offer.terms, wants, nowS).length > 0,
  approval: ({ market, offer, wants }) => mayRun(market, offer.provider, wants),
  assignment: ({ offer, wants }) => wants.providers?.includes(offer.provider) ?? true,
};

export function screen(market: TrackRecords, offer: Offer, wants: OrderRequirements, nowS: number): Screened {
  const expected = expectedOf(market, offer, wants, nowS);
  const asked = { market, offer, wants, expected, nowS };
  return { offer, fails: CONDITIONS.filter((each) => !CHECKS[each](asked)), expected };
}

/** Whether a price is within the order's limits. */
export const isCheap = (
  { maxPerMTokensMicro, maxPerHourMicro }: Pick<OrderRequirements, 'maxPerMTokensMicro' | 'maxPerHourMicro'>,
  { perMTokensMicro: perMTokens, perHourMicro }: Pick<Expected, 'perMTokensMicro' | 'perHourMicro'>,
): boolean =>
  perMTokens <= (maxPerMTokensMicro ?? Number.POSITIVE_INFINITY) &&
  perHourMicro <= (maxPerHourMicro ?? Number.POSITIVE_INFINITY);

const isClean = ({ maxGPerKWh }: Pick<OrderRequirements, 'maxGPerKWh'>, gPerKWh: number): boolean =>
  maxGPerKWh === undefined || gPerKWh <= maxGPerKWh;

export interface Screening {
  readonly offers: number;
  /** The offers that meet all requirements, cheapest first. */
  readonly fit: readonly Screened[];
  /** For each requirement: the offers that fail it, and those that fail only it. */
  readonly excluded: readonly { readonly condition: Condition; readonly offers: number; readonly alone: number }[];
}

export function screenAll(
  market: TrackRecords & Pick<Market, 'offers'>,
  wants: OrderRequirements,
  nowS: number,
): Screening {
  const screened = [...market.offers.entries()].map(([, offer]) => screen(market, offer, wants, nowS));
  const fit = screened
    .filter(({ fails }) => fails.length === 0)
    .sort((a, b) => a.expected.perMTokensMicro - b.expected.perMTokensMicro);
  const excluded = CONDITIONS.map((condition) => {
    const out = screened.filter(({ fails }) => (fails as readonly Condition[]).includes(condition));
    return { condition, offers: out.length, alone: out.filter(({ fails }) => fails.length === 1).length };
  }).filter(({ offers }) => offers > 0);
  return { offers: screened.length, fit, excluded };
}

const MAX_INVITED = 200;

/**
 * Shortlists providers from a list sorted by price: half by price and half by reliability. New identities cost nothing,
 * so a flood of cheap fake offers must not displace established providers.
 */
export function shortlistProviders<Fit>(
  market: TrackRecords,
  fit: readonly Fit[],
  providerOf: (each: Fit) => string,
): readonly Fit[] {
  if (fit.length <= MAX_INVITED) return fit;
  const cheap = fit.slice(0, MAX_INVITED / 2);
  const known = fit
    .slice(MAX_INVITED / 2)
    .map((each) => ({ each, reliability: reliabilityOf(market, providerOf(each)) }))
    .sort((a, b) => b.reliability - a.reliability);
  return [...cheap, ...known.slice(0, MAX_INVITED / 2).map(({ each }) => each)];
}

/** The providers to invite for bids. Stops at each offer's first failed requirement, for speed. */
export function matchingProviders(
  market: TrackRecords & Pick<Market, 'offers'>,
  wants: OrderRequirements,
  nowS: number,
): readonly string[] {
  const fit: { readonly provider: string; readonly price: number }[] = [];
  for (const [provider, offer] of market.offers.entries()) {
    const expected = expectedOf(market, offer, wants, nowS);
    const asked = { market, offer, wants, expected, nowS };
    if (CONDITIONS.every((each) => CHECKS[each](asked))) fit.push({ provider, price: expected.perMTokensMicro });
  }
  fit.sort((a, b) => a.price - b.price);
  return shortlistProviders(market, fit, ({ provider }) => provider).map(({ provider }) => provider);
}

/** The least that a single GPU needs. */
const minGpuGB = ({ minGB, plans }: GpuMemory): number =>
  plans === undefined
    ? minGB
    : Math.min(...plans.map((plan) => (plan.accelerators === undefined ? plan.acceleratorGB : Infinity)));

function besideGpu(plans: readonly GpuPlan[] | undefined): string {
  if (plans === undefined) return '';
  const memoryGB = Math.max(...plans.map(({ memoryGB, offloadGB = 0 }) => Math.max(memoryGB, offloadGB)));
  const diskGB = Math.max(...plans.map((plan) => plan.diskGB));
  return ` (beside a GPU, up to ${memoryGB} GB, and up to ${diskGB} GB within the owner's disk limit)`;
}

const DESCRIPTIONS: Readonly<Record<Condition, (wants: OrderRequirements) => string>> = {
  speed: ({ tokensPerS }) => `at least ${tokensPerS} tokens/s`,
  memory: ({ memoryGB, acceleratorMemory }) =>
    `at least ${memoryGB} GB of memory${besideGpu(acceleratorMemory?.[0]?.plans)}`,
  accelerator: ({
    accelerator = ANY_ACCELERATOR,
    acceleratorModels = [accelerator],
    acceleratorCount = 1,
    acceleratorMemory = [],
  }) => {
    const names = acceleratorModels.map((name) => {
      const limits = acceleratorMemory.filter((each) => [name, ANY_ACCELERATOR].includes(each.accelerator));
      const memory = limits.length === 0 ? '' : ` with ${Math.max(...limits.map(minGpuGB))} GB`;
      return `${name === ANY_ACCELERATOR ? 'of any kind' : name}${memory}`;
    });
    const one = acceleratorModels[0] === ANY_ACCELERATOR ? 'an accelerator' : 'the accelerator';
    return `${acceleratorCount === 1 ? one : `${acceleratorCount} accelerators`} ${names.join(' or ')}`;
  },
  uplink: ({ uplinkMbitPerS }) => `an uplink of ${uplinkMbitPerS} Mbit/s`,
  region: ({ regions }) => `the region ${regions?.join(' or ')}`,
  attributes: ({ attributes }) =>
    Object.entries(attributes ?? {})
      .map(([name, value]) =>
        name.startsWith(CAPABILITY_PREFIX) ? `support for ${name.slice(CAPABILITY_PREFIX.length)}` : `${name} ${value}`,
      )
      .join(', '),
  price: ({ maxPerMTokensMicro: tokens, maxPerHourMicro: hour }) =>
    [
      ...(tokens === undefined ? [] : [`${formatCredits(tokens)} credits per million tokens`]),
      ...(hour === undefined ? [] : [`${formatCredits(hour)} credits per hour`]),
    ].join(' or '),
  carbon: ({ maxGPerKWh }) => `${maxGPerKWh} g/kWh`,
  reliability: ({ minReliability }) => `a reliability of ${Math.round(100 * (minReliability ?? 0))} %`,
  audits: () => "a trusted auditor's signature",
  hours: ({ hours }) => (hours === undefined ? 'availability right now' : 'availability in the requested hours'),
  approval: ({ restrictTo = ALL_APPROVED }) =>
    restrictTo === ALL_APPROVED ? "the operator's approval" : `the operator's approval for the group "${restrictTo}"`,
  assignment: () => 'an assignment by the scheduler',
};

/** The verb for a failed requirement in messages: offers "exceed" price and carbon limits, and "lack" the rest. */
function verbOf(condition: Condition, offers: number): string {
  const s = offers === 1 ? 's' : '';
  return condition === 'price' || condition === 'carbon' ? `exceed${s} the limit of` : `lack${s}`;
}

/** `3 of 40 offers fit. 30 lack at least 500 tokens/s; 7 would fit without that.` */
export function screeningSentences({ offers, fit, excluded }: Screening, wants: OrderRequirements): readonly string[] {
  if (offers === 0) return ['No islands are on offer now. Use --keep-open to keep the order open until some are.'];
  const first = `${fit.length} of ${offers} offer${offers === 1 ? '' : 's'} fit${fit.length === 1 || offers === 1 ? 's' : ''}.`;
  const others = excluded
    .toSorted((a, b) => b.alone - a.alone || b.offers - a.offers)
    .map(
      ({ condition, offers: out, alone }) =>
        `${out} ${verbOf(condition, out)} ${DESCRIPTIONS[condition](wants)}; ${alone} would fit without that.`,
    );
  const streaming = fit.filter(({ offer }) => streamsBase(offer.terms, wants)).length;
  return [first, ...(streaming === 0 ? [] : [`${streaming} of them ${STREAMING_NOTE}`]), ...others];
}
