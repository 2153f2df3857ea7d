import { DAY_HOURS, EmissionsHistory, HOUR_S, OUTLOOK_HOURS } from '../../energy/queue/outlook.ts';
import { RecentLoad } from '../../energy/queue/recent-load.ts';
import { type Fit, type Machine, SLEEP_POLL_S } from '../../energy/queue/supply.ts';
import { MIN_LEASE_S } from '../../market/core/matching/bidding.ts';
import { reliabilityOf } from '../../market/core/matching/reputation.ts';
import { fittingIn, screen, workPriceMicro } from '../../market/core/matching/screen.ts';
import type { Lease, Market, Offer } from '../../market/core/model/state.ts';
import { type OrderRequirements, speedFor, type Window } from '../../market/core/model/terms.ts';
import type { Preference } from '../../protocol/run-file/market.ts';
import { WORLD_AVERAGE_G_PER_KWH } from '../../util/carbon.ts';
import { ALWAYS } from './daily-hours.ts';
import { correctionOf, withSamples } from './measured-speeds.ts';
import type { SavedFleet, SpeedSample } from './placer-memory.ts';

/** The market's offers as the scheduler's machines. It remembers each provider's recent emission rates and speeds. */

/** A provider without windows that has gone silent may be asleep between two polls. It counts as supply for this long. */
const ASLEEP_S = 2 * SLEEP_POLL_S;
const FORGET_S = 15 * DAY_HOURS * HOUR_S;
/** Providers renew their offers at least every 15 minutes. An older rate is replaced by the offer's forecast. */
const FRESH_S = 1_200;
/** An offer has windows for two days, the last of which is assumed to repeat. */
const OFFERED_HOURS = 48;
/** A job leaves this long before a window ends, which is the time to upload the state of an 8 B model's adapter. */
export const LEAVE_S = MIN_LEASE_S + 60;
/** Bounds the time of a decision. The best offers are kept. */
const MAX_FITS = 200;

export interface Provided extends Machine {
  readonly offer: Offer;
  readonly isPresent: boolean;
  readonly isMarginal: boolean;
  readonly reliability: number;
  readonly samples: readonly SpeedSample[];
}
export interface OfferFit extends Fit {
  readonly machine: Provided;
  /** When the machine is expected to take the job. */
  readonly windows: readonly (Window & Pick<Fit, 'microPerToken'>)[];
}

/** As a tenant's agent ranks bids (`market/core/matching/choose.ts`): lower first, and ties by price. */
const RANKS: Readonly<Record<Preference, (fit: OfferFit) => number>> = {
  price: ({ microPerToken, machine }) => microPerToken / Math.max(0.01, machine.reliability),
  carbon: ({ windows, machine }) => (windows[0] ?? machine.offer.terms).gPerKWh,
  reliability: ({ machine }) => -machine.reliability,
  speed: ({ tokensPerS }) => -tokensPerS,
};

interface Known {
  /** Absent until the provider is seen after a restart. */
  readonly offer?: Offer;
  readonly seenS: number;
  readonly history: EmissionsHistory;
  readonly samples: readonly SpeedSample[];
}

/** An earlier version's `gPerKWh` counts exportable solar power as clean, so it is not used. */
function signalOf({ terms: { emissions }, updatedS }: Offer, nowS: number) {
  if (emissions === undefined) return { nowGPerKWh: WORLD_AVERAGE_G_PER_KWH };
  const past = Math.max(0, Math.floor((nowS - emissions.fromS) / HOUR_S));
  const forecastGPerKWh = emissions.gPerKWh.slice(past);
  const nowGPerKWh = (nowS - updatedS > FRESH_S ? forecastGPerKWh[0] : null) ?? emissions.nowGPerKWh;
  return { nowGPerKWh, forecastGPerKWh, curtailedShare: emissions.curtailedShare.slice(past) };
}

const isInWindow = (windows: readonly Window[], nowS: number): boolean =>
  windows.length === 0 || windows.some(({ fromS, untilS }) => fromS <= nowS && nowS < untilS);

export class Fleet {
  #load = new RecentLoad();
  readonly #providers = new Map<string, Known>();

  get load(): RecentLoad {
    return this.#load;
  }

  save(nowS: number): SavedFleet {
    const providers = [...this.#providers].map(([id, { seenS, history, samples }]) => ({
      id,
      samples,
      seenS,
      rates: history.save(nowS),
    }));
    return { savedS: nowS, load: this.#load.share, providers };
  }

  restore({ savedS, load, providers }: SavedFleet): void {
    this.#load = new RecentLoad(load);
    for (const { id, seenS, rates, samples } of providers)
      this.#providers.set(id, { seenS, samples, history: EmissionsHistory.restore(rates, savedS) });
  }

  /** Records the current rates and load, and the speeds of the jobs' leases, also while no job waits. */
  observe(market: Market, leasesOf: (provider: string) => readonly Lease[], nowS: number): void {
    for (const [provider, offer] of market.offers.entries()) {
      const { history = new EmissionsHistory(), samples = [] } = this.#providers.get(provider) ?? {};
      history.record(nowS, signalOf(offer, nowS).nowGPerKWh);
      this.#providers.set(provider, { offer, seenS: nowS, history, samples: withSamples(samples, leasesOf(provider)) });
    }
    const present = [...this.#providers.values()].flatMap(({ offer, seenS }) =>
      offer !== undefined && nowS - seenS <= ASLEEP_S ? [offer] : [],
    );
    this.load.record(
      nowS,
      market.leases.of('active').reduce((sum, { islands, beganS }) => sum + (beganS <= nowS ? islands : 0), 0),
      present.reduce((sum, { terms }) => sum + (isInWindow(terms.windows, nowS) ? terms.islands : 0), 0),
    );
    for (const [provider, { seenS }] of this.#providers) if (nowS - seenS > FORGET_S) this.#providers.delete(provider);
  }

  /** @param takenOf the islands of a provider that the scheduler cannot assign */
  supply(market: Market, nowS: number, takenOf: (provider: string) => number = () => 0): Supply {
    const asleep = [...this.#providers].flatMap(([provider, { offer, seenS }]) =>
      nowS - seenS <= ASLEEP_S && offer?.terms.windows.length === 0 ? [[provider, offer] as const] : [],
    );
    const offers = new Map([...asleep, ...market.absentOffers.entries(), ...market.offers.entries()]);
    const machines = [...offers].map(([id, offer]): Provided => {
      const { islands, watts, emissions } = offer.terms;
      const { history = new EmissionsHistory(), samples = [] } = this.#providers.get(id) ?? {};
      return {
        id,
        offer,
        samples,
        reliability: reliabilityOf(market, id),
        // A claim of no power would make every token free.
        watts: Math.max(1, watts),
        islands: Math.max(0, islands - takenOf(id)),
        outlook: history.outlook(nowS, signalOf(offer, nowS)),
        isPresent: market.offers.get(id) !== undefined,
        isMarginal: emissions?.signal === 'marginal',
      };
    });
    return new Supply(market, machines, nowS);
  }
}

/** The machines at one moment. */
export class Supply {
  readonly #market: Market;
  readonly #machines: readonly Provided[];
  readonly #nowS: number;
  readonly #fits = new Map<string, readonly OfferFit[]>();

  constructor(market: Market, machines: readonly Provided[], nowS: number) {
    this.#market = market;
    this.#machines = machines;
    this.#nowS = nowS;
  }

  /** The machines that meet an order's requirements now or later, best first. Equal requirements get the same array. */
  fitsFor(wants: OrderRequirements, prefer: Preference = 'price'): readonly OfferFit[] {
    const key = prefer + JSON.stringify(wants);
    const fits =
      this.#fits.get(key) ??
      this.#machines
        .flatMap((machine) => this.#fitOf(machine, wants) ?? [])
        .sort(
          (a, b) =>
            RANKS[prefer](a) - RANKS[prefer](b) || RANKS.price(a) - RANKS.price(b) || RANKS.carbon(a) - RANKS.carbon(b),
        )
        .slice(0, MAX_FITS);
    this.#fits.set(key, fits);
    return fits;
  }

  #fitOf(machine: Provided, wants: OrderRequirements): OfferFit | undefined {
    const nowS = this.#nowS;
    const { terms } = machine.offer;
    const ahead = { ...wants, hours: { fromS: nowS, untilS: nowS + OUTLOOK_HOURS * HOUR_S } };
    const { fails, expected } = screen(this.#market, machine.offer, ahead, nowS);
    if (fails.length > 0 || !(expected.tokensPerS > 0)) return undefined;
    const windows = fittingIn(terms, ahead, nowS);
    const current = windows.find(({ fromS, untilS }) => fromS <= nowS && nowS + LEAVE_S < untilS);
    const { time, cost } = correctionOf(this.#market, machine.id, machine.samples, speedFor(terms, wants));
    const priceOf = ({ perHourMicro }: Pick<Window, 'perHourMicro'>): number =>
      (cost * workPriceMicro(terms, wants, perHourMicro)) / 1e6;
    return {
      machine,
      windows: windows
        .filter(({ fromS, untilS }) => fromS > nowS || (machine.isPresent && nowS + LEAVE_S < untilS))
        .map((each) => ({ ...each, ...(terms.windows.length === 0 && ALWAYS), microPerToken: priceOf(each) })),
      tokensPerS: speedFor(terms, wants) / time,
      microPerToken: priceOf(current ?? expected),
      isOpen: machine.isPresent && current !== undefined,
      chances: terms.windows.length === 0 ? undefined : chancesOf(windows, nowS),
    };
  }
}

function chancesOf(windows: readonly Window[], nowS: number): readonly number[] {
  const chances: number[] = [];
  for (let hour = 0; hour < OUTLOOK_HOURS; hour++) {
    const fromS = Math.max(nowS, (Math.floor(nowS / HOUR_S) + hour) * HOUR_S);
    const untilS = (Math.floor(nowS / HOUR_S) + hour + 1) * HOUR_S;
    const openS = (each: Window): number => Math.max(0, Math.min(untilS, each.untilS) - Math.max(fromS, each.fromS));
    const share = windows.reduce((sum, each) => sum + each.chance * openS(each), 0) / (untilS - fromS);
    chances.push(hour < OFFERED_HOURS ? Math.min(1, share) : chances[hour - DAY_HOURS]!);
  }
  return chances;
}
