import { DAY_HOURS, EmissionsHistory, HOUR_S, OUTLOOK_HOURS } from '../../energy/queue/outlook.ts';
import { RecentLoad } from '../../energy/queue/recent-load.ts';
import { type Fit, type Machine, SLEEP_POLL_S } from '../../energy/queue/supply.ts';
import type { Preference } from '../../exchange/protocol/run-file/market.ts';
import { HEADROOMS, MIN_LEASE_S } from '../../market/core/matching/bidding.ts';
import { reliabilityOf } from '../../market/core/matching/reputation.ts';
import { fittingIn, screen, workPriceMicro } from '../../market/core/matching/screen.ts';
import type { Lease, Market, Offer } from '../../market/core/model/state.ts';
import { type OrderRequirements, speedFor, type Window } from '../../market/core/model/terms.ts';
import { ALWAYS } from './daily-hours.ts';
import { type CurrentSample, correctionOf, forOffer, withSamples } from './measured-speeds.ts';
import { signalOf } from './offer-signal.ts';
import type { SavedFleet, SpeedSample } from './placer-memory.ts';

/** The market's offers as the scheduler's machines. It remembers each provider's recent emission rates and speeds. */

/** A provider without windows that has gone silent may be asleep between two polls. It counts as supply for this long. */
const ASLEEP_S = 2 * SLEEP_POLL_S;
/** A machine that has missed its planned wake-up by this long may never return. */
const LATE_S = 1_200;
const FORGET_S = 15 * DAY_HOURS * HOUR_S;
/** A machine that was shut down has withdrawn its offer. Quotes expect it back for this long. */
const RETURNS_WITHIN_S = 2 * DAY_HOURS * HOUR_S;
/** An offer has windows for two days, the last of which is assumed to repeat. */
const OFFERED_HOURS = 48;
/** A job leaves this long before a window ends, which is the time to upload the state of an 8 B model's adapter. */
export const LEAVE_S = MIN_LEASE_S + 60;
/** Bounds the time of a decision. The best offers are kept. */
const MAX_FITS = 200;

export interface Provided extends Machine {
  readonly offer: Offer;
  readonly isPresent: boolean;
  /** The end of a sleep that the server has planned. */
  readonly wakeAtS?: number | undefined;
  readonly isMarginal: boolean;
  readonly reliability: number;
  readonly samples: readonly CurrentSample[];
  /** Whether the machine has ever finished a round. */
  readonly isProven: boolean;
  /** Whether the offer is only remembered. */
  readonly isWithdrawn: boolean;
}
export interface OfferFit extends Fit {
  readonly machine: Provided;
  /** The speed that the offer promises, and how many times its price per token the machine is expected to bill. */
  readonly offeredTokensPerS: number;
  readonly costFactor: number;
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
  /** The last rate that other machines have reported for its grid since then. */
  readonly gridGPerKWh?: number;
  readonly history: EmissionsHistory;
  readonly samples: readonly SpeedSample[];
}

const isInWindow = (windows: readonly Window[], nowS: number): boolean =>
  windows.length === 0 || windows.some(({ fromS, untilS }) => fromS <= nowS && nowS < untilS);

export class Fleet {
  #load = new RecentLoad();
  readonly #providers = new Map<string, Known>();
  /** The last wake-up that was planned for each provider. */
  readonly wakeTimes = new Map<string, number>();
  /** Whether a provider has stopped polling. The market lists its offer for some minutes longer. */
  isSilent: (provider: string) => boolean = () => false;

  /** Undefined unless the machine sleeps by the server's plan, and is expected to return. */
  sleepsUntilS(market: Market, provider: string, nowS: number): number | undefined {
    const wakeAtS = this.wakeTimes.get(provider);
    if (wakeAtS === undefined || nowS > wakeAtS + LATE_S) return undefined;
    const hasLease = market.leases.of(provider).some(({ life }) => life.state !== 'closed');
    return market.offers.get(provider) === undefined || (this.isSilent(provider) && !hasLease) ? wakeAtS : undefined;
  }

  get load(): RecentLoad {
    return this.#load;
  }

  save(nowS: number): SavedFleet {
    const providers = [...this.#providers].map(([id, { seenS, history, samples }]) => ({
      id,
      samples,
      seenS,
      wakeAtS: this.wakeTimes.get(id),
      rates: history.save(nowS),
    }));
    return { savedS: nowS, load: this.#load.share, providers };
  }

  restore({ savedS, load, providers }: SavedFleet): void {
    this.#load = new RecentLoad(load);
    for (const { id, seenS, wakeAtS, rates, samples } of providers) {
      this.#providers.set(id, { seenS, samples, history: EmissionsHistory.restore(rates, savedS) });
      if (wakeAtS !== undefined) this.wakeTimes.set(id, wakeAtS);
    }
  }

  /** Records the current rates and load, and the speeds of the jobs' leases, also while no job waits. */
  observe(market: Market, leasesOf: (provider: string) => readonly Lease[], nowS: number): void {
    const reports = new Map<string, number[]>();
    const contextOf = ({ order, provider }: Lease): Pick<SpeedSample, 'wants' | 'accelerator'> => {
      const [wants, offer] = [market.orders.get(order)?.wants, this.#providers.get(provider)?.offer];
      return { wants: wants && { ...wants, providers: undefined }, accelerator: offer?.terms.accelerator };
    };
    for (const [provider, offer] of market.offers.entries()) {
      if (this.sleepsUntilS(market, provider, nowS) !== undefined) continue;
      const grid = offer.terms.emissions?.grid;
      if (grid !== undefined) reports.set(grid, [...(reports.get(grid) ?? []), signalOf(offer, nowS).nowGPerKWh]);
      const { history = new EmissionsHistory(), samples = [] } = this.#providers.get(provider) ?? {};
      history.record(nowS, signalOf(offer, nowS).nowGPerKWh);
      this.#providers.set(provider, { offer, seenS: nowS, history, samples });
    }
    // A machine's last lease often ends after its offer.
    for (const [provider, known] of this.#providers)
      this.#providers.set(provider, { ...known, samples: withSamples(known.samples, leasesOf(provider), contextOf) });
    // A sleeping machine has the rate of its neighbors. The median limits the effect of a false report.
    for (const [provider, known] of this.#providers) {
      const rates = known.seenS < nowS ? reports.get(known.offer?.terms.emissions?.grid ?? '') : undefined;
      if (rates === undefined) continue;
      const gridGPerKWh = rates.sort((a, b) => a - b)[rates.length >> 1]!;
      known.history.record(nowS, gridGPerKWh);
      this.#providers.set(provider, { ...known, gridGPerKWh });
    }
    const present = [...this.#providers].flatMap(([provider, { offer, seenS }]) =>
      offer !== undefined && (nowS - seenS <= ASLEEP_S || this.sleepsUntilS(market, provider, nowS)) ? [offer] : [],
    );
    this.load.record(
      nowS,
      market.leases.of('active').reduce((sum, { islands, beganS }) => sum + (beganS <= nowS ? islands : 0), 0),
      present.reduce((sum, { terms }) => sum + (isInWindow(terms.windows, nowS) ? terms.islands : 0), 0),
    );
    for (const [provider, { seenS }] of this.#providers)
      if (nowS - seenS > FORGET_S) for (const known of [this.#providers, this.wakeTimes]) known.delete(provider);
  }

  /** {@link supply}, and the machines that have trained lately and are shut down now. */
  expectedSupply(market: Market, nowS: number): Supply {
    const withdrawn = [...this.#providers].flatMap(([provider, { offer, seenS, samples }]) =>
      offer !== undefined && samples.length > 0 && nowS - seenS <= RETURNS_WITHIN_S ? [[provider, offer] as const] : [],
    );
    return this.supply(market, nowS, () => 0, withdrawn);
  }

  /** @param takenOf the islands of a provider that the scheduler cannot assign */
  supply(
    market: Market,
    nowS: number,
    takenOf: (provider: string) => number = () => 0,
    withdrawn: readonly (readonly [string, Offer])[] = [],
  ): Supply {
    const sleeps = (provider: string): boolean => this.sleepsUntilS(market, provider, nowS) !== undefined;
    const asleep = [...this.#providers].flatMap(([provider, { offer, seenS }]) =>
      offer !== undefined && (sleeps(provider) || (nowS - seenS <= ASLEEP_S && offer.terms.windows.length === 0))
        ? [[provider, offer] as const]
        : [],
    );
    const offers = new Map([...asleep, ...market.absentOffers.entries(), ...market.offers.entries()]);
    const machines = [...offers, ...withdrawn.filter(([id]) => !offers.has(id))].map(([id, offer]): Provided => {
      const { islands, watts, emissions, standby } = offer.terms;
      const { history = new EmissionsHistory(), samples = [], gridGPerKWh } = this.#providers.get(id) ?? {};
      const signal = signalOf(offer, nowS);
      const isPresent = market.offers.get(id) !== undefined && !sleeps(id);
      return {
        id,
        offer,
        samples: forOffer(samples, offer.terms),
        isProven:
          samples.length > 0 ||
          (market.reputations.get(id)?.tokens ?? 0) > 0 ||
          market.leases.of(id).some(({ tokens }) => tokens > 0),
        isWithdrawn: !offers.has(id),
        reliability: reliabilityOf(market, id),
        // A claim of no power would make every token free.
        watts: Math.max(1, watts),
        islands: Math.max(0, islands - takenOf(id)),
        standbyWatts: (standby?.sleeps ? standby.sleepW : standby?.idleW) ?? 0,
        outlook: history.outlook(
          nowS,
          isPresent ? signal : { ...signal, nowGPerKWh: gridGPerKWh ?? signal.nowGPerKWh },
        ),
        grid: emissions?.grid,
        hasNoSignal: signal.kind === 'none' && !signal.curtailedShare?.some((share) => share > 0),
        isPresent,
        wakeAtS: this.sleepsUntilS(market, id, nowS),
        isMarginal: signal.kind === 'marginal',
      };
    });
    return new Supply(market, machines, nowS);
  }
}

/** The machines at one moment. */
export class Supply {
  readonly #market: Market;
  readonly machines: readonly Provided[];
  readonly #nowS: number;
  readonly #fits = new Map<string, readonly OfferFit[]>();

  constructor(market: Market, machines: readonly Provided[], nowS: number) {
    this.#market = market;
    this.machines = machines;
    this.#nowS = nowS;
  }

  /** The machines that meet an order's requirements now or later, best first. Equal requirements get the same array. */
  fitsFor(wants: OrderRequirements, prefer: Preference = 'price'): readonly OfferFit[] {
    const key = prefer + JSON.stringify(wants);
    const fits =
      this.#fits.get(key) ??
      this.machines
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
    const offeredTokensPerS = speedFor(terms, wants);
    const { time, cost: usual } = correctionOf(this.#market, machine.id, machine.samples, offeredTokensPerS);
    // A machine that is on bids by this offer. One that is off tests its speed again first.
    const cost = machine.isPresent ? Math.min(HEADROOMS[0], usual) : usual;
    const priceOf = ({ perHourMicro }: Pick<Window, 'perHourMicro'>): number =>
      (cost * workPriceMicro(terms, wants, perHourMicro)) / 1e6;
    const backS = machine.isPresent ? nowS : machine.wakeAtS && Math.max(nowS + 1, machine.wakeAtS);
    const afterSleep = (each: OfferFit['windows'][number]) =>
      machine.isPresent || backS === undefined ? each : { ...each, fromS: Math.max(each.fromS, backS) };
    return {
      machine,
      windows: windows
        .filter(({ fromS, untilS }) => fromS > (backS ?? nowS) || (backS !== undefined && backS + LEAVE_S < untilS))
        .map((each) =>
          afterSleep({ ...each, ...(terms.windows.length === 0 && ALWAYS), microPerToken: priceOf(each) }),
        ),
      offeredTokensPerS,
      costFactor: cost,
      tokensPerS: offeredTokensPerS / time,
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
