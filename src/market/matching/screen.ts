import { isAudited } from '../handlers/audits.ts';
import { reliabilityOf, speedKeptBy } from '../handlers/reputation.ts';
import { formatCredits } from '../ledger/money.ts';
import type { Market, Offer } from '../state.ts';
import { type OfferTerms, overlap, perMTokensMicro, speedFor, type Wants, type Window } from '../terms.ts';

/**
 * Which offers fit an order, and which condition excluded the others: whoever finds nobody learns what to ask less of (as Akash's bid screening does, AEP-67).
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
] as const;
export type Condition = (typeof CONDITIONS)[number];

/** What others found of providers. */
type Known = Pick<Market, 'reputations' | 'audits'>;

/** What an offer comes to for one order: its price for a million tokens, all in all. */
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

/** When an offer is there in the hours of an order, or now. */
function thereIn({ windows, islands, perHourMicro, gPerKWh }: OfferTerms, wants: Wants, nowS: number) {
  const hours = wants.hours ?? { fromS: nowS, untilS: nowS + NOW_S };
  if (windows.length === 0) return [{ ...hours, islands, perHourMicro, gPerKWh, chance: 1 }];
  return windows.filter((window) => overlap(window, hours));
}

/** Of these hours those that are cheap and clean enough: a cloudy day excludes nobody whose sun shines on the next. */
export const fittingIn = (terms: OfferTerms, wants: Wants, nowS: number): readonly Window[] =>
  thereIn(terms, wants, nowS).filter(
    ({ perHourMicro, gPerKWh }) =>
      isClean(wants, gPerKWh) &&
      isCheap(wants, { perHourMicro, perMTokensMicro: workPriceMicro(terms, wants, perHourMicro) }),
  );

/** He is paid by work, and so by the speed of his machine: a run that makes it wait does not make a token dearer. */
export const workPriceMicro = (terms: OfferTerms, wants: Wants, perHourMicro: number): number =>
  perMTokensMicro({ price: { perMTokensMicro: 0, perHourMicro }, tokensPerS: speedFor(terms, wants) });

export function expectedOf(market: Known, { provider, terms }: Offer, wants: Wants, nowS: number): Expected {
  const fitting = fittingIn(terms, wants, nowS);
  const there = fitting.length > 0 ? fitting : thereIn(terms, wants, nowS);
  // The dearest and the dirtiest of its hours: a promise that holds for each of them.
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

interface Asked {
  readonly market: Known;
  readonly offer: Offer;
  readonly wants: Wants;
  readonly expected: Expected;
  readonly nowS: number;
}
const atLeast = (has: number | null, wanted: number | undefined): boolean =>
  wanted === undefined || (has ?? 0) >= wanted;

function hasAccelerators(offer: OfferTerms, { accelerator, acceleratorModels, acceleratorCount }: Wants): boolean {
  const { accelerator: model, acceleratorVendor: vendor } = offer;
  return (
    (accelerator === undefined || accelerator === model || accelerator === vendor) &&
    (acceleratorModels === undefined || acceleratorModels.some((each) => each === model)) &&
    atLeast(model === null ? 0 : (offer.acceleratorCount ?? 1), acceleratorCount)
  );
}

const HOLDS: Readonly<Record<Condition, (asked: Asked) => boolean>> = {
  speed: ({ expected, wants }) => atLeast(expected.tokensPerS, wants.tokensPerS),
  memory: ({ offer, wants }) => atLeast(offer.terms.memoryGB, wants.memoryGB),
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
    // In percent, as people read it: 0.67 takes whoever is new, who has two thirds.
    Math.round(100 * reliabilityOf(market, offer.provider)) >= Math.round(100 * wants.minReliability),
  audits: ({ market, offer, wants, nowS }) =>
    wants.signedBy === undefined || isAudited(market, offer, wants.signedBy, nowS),
  hours: ({ offer, wants, nowS }) => thereIn(offer.terms, wants, nowS).length > 0,
};

export function screen(market: Known, offer: Offer, wants: Wants, nowS: number): Screened {
  const expected = expectedOf(market, offer, wants, nowS);
  const asked = { market, offer, wants, expected, nowS };
  return { offer, fails: CONDITIONS.filter((each) => !HOLDS[each](asked)), expected };
}

/** Whether a price is none above what is paid at most. */
export const isCheap = (
  { maxPerMTokensMicro, maxPerHourMicro }: Pick<Wants, 'maxPerMTokensMicro' | 'maxPerHourMicro'>,
  { perMTokensMicro: perMTokens, perHourMicro }: Pick<Expected, 'perMTokensMicro' | 'perHourMicro'>,
): boolean =>
  perMTokens <= (maxPerMTokensMicro ?? Number.POSITIVE_INFINITY) &&
  perHourMicro <= (maxPerHourMicro ?? Number.POSITIVE_INFINITY);

const isClean = ({ maxGPerKWh }: Pick<Wants, 'maxGPerKWh'>, gPerKWh: number): boolean =>
  maxGPerKWh === undefined || gPerKWh <= maxGPerKWh;

/** How an order fares with all offers. */
export interface Screening {
  readonly offers: number;
  /** The cheapest first. */
  readonly fit: readonly Screened[];
  /** Of each condition that excluded somebody: how many it did, and how many would fit without it. */
  readonly excluded: readonly { readonly condition: Condition; readonly offers: number; readonly alone: number }[];
}

export function screenAll(market: Known & Pick<Market, 'offers'>, wants: Wants, nowS: number): Screening {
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

/** Providers who are asked to bid on an order at most. */
const MOST_ASKED = 200;

/** Of many who fit, the cheapest first, half are asked for that, and half for having kept their leases: keys cost nothing, and many that seem cheap keep nobody else out. */
export function mostWorth<Fit>(market: Known, fit: readonly Fit[], providerOf: (each: Fit) => string): readonly Fit[] {
  if (fit.length <= MOST_ASKED) return fit;
  const cheap = fit.slice(0, MOST_ASKED / 2);
  const known = fit
    .slice(MOST_ASKED / 2)
    .map((each) => ({ each, reliability: reliabilityOf(market, providerOf(each)) }))
    .sort((a, b) => b.reliability - a.reliability);
  return [...cheap, ...known.slice(0, MOST_ASKED / 2).map(({ each }) => each)];
}

/** Those who are asked to bid. Of thousands most fail early, and nobody has to know why. */
export function whoFits(market: Known & Pick<Market, 'offers'>, wants: Wants, nowS: number): readonly string[] {
  const fit: { readonly provider: string; readonly price: number }[] = [];
  for (const [provider, offer] of market.offers.entries()) {
    const expected = expectedOf(market, offer, wants, nowS);
    const asked = { market, offer, wants, expected, nowS };
    if (CONDITIONS.every((each) => HOLDS[each](asked))) fit.push({ provider, price: expected.perMTokensMicro });
  }
  fit.sort((a, b) => a.price - b.price);
  return mostWorth(market, fit, ({ provider }) => provider).map(({ provider }) => provider);
}

const ASKS: Readonly<Record<Condition, (wants: Wants) => string>> = {
  speed: ({ tokensPerS }) => `at least ${tokensPerS} tokens/s`,
  memory: ({ memoryGB }) => `at least ${memoryGB} GB of memory`,
  accelerator: ({ accelerator, acceleratorModels, acceleratorCount = 1 }) =>
    `${acceleratorCount === 1 ? 'the accelerator' : `${acceleratorCount} accelerators`} ${acceleratorModels?.join(' or ') ?? accelerator ?? 'of any kind'}`,
  uplink: ({ uplinkMbitPerS }) => `an uplink of ${uplinkMbitPerS} Mbit/s`,
  region: ({ regions }) => `the region ${regions?.join(' or ')}`,
  attributes: ({ attributes }) =>
    Object.entries(attributes ?? {})
      .map(([name, value]) => `${name} ${value}`)
      .join(', '),
  price: ({ maxPerMTokensMicro: tokens, maxPerHourMicro: hour }) =>
    [
      ...(tokens === undefined ? [] : [`${formatCredits(tokens)} credits for a million tokens`]),
      ...(hour === undefined ? [] : [`${formatCredits(hour)} credits an hour`]),
    ].join(' or '),
  carbon: ({ maxGPerKWh }) => `${maxGPerKWh} g/kWh`,
  reliability: ({ minReliability }) => `${Math.round(100 * (minReliability ?? 0))} % of leases kept`,
  audits: () => 'the signature of an auditor whom you trust',
  hours: () => 'the hours that are asked for',
};

/** An offer exceeds an upper limit, and lacks anything else. */
function verbOf(condition: Condition, offers: number): string {
  const s = offers === 1 ? 's' : '';
  return condition === 'price' || condition === 'carbon' ? `exceed${s} the limit of` : `lack${s}`;
}

/** `3 of 40 offers fit. 30 lack at least 500 tokens/s; 7 would fit without that.` */
export function screeningSentences({ offers, fit, excluded }: Screening, wants: Wants): readonly string[] {
  if (offers === 0) return ['Nobody offers an island now; an order that stands (--stand) waits for them.'];
  const first = `${fit.length} of ${offers} offer${offers === 1 ? '' : 's'} fit${fit.length === 1 || offers === 1 ? 's' : ''}.`;
  const others = excluded
    .toSorted((a, b) => b.alone - a.alone || b.offers - a.offers)
    .map(
      ({ condition, offers: out, alone }) =>
        `${out} ${verbOf(condition, out)} ${ASKS[condition](wants)}; ${alone} would fit without that.`,
    );
  return [first, ...others];
}
