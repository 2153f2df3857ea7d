import { SimulatedHome } from '../../../api/simulate/homes/home.ts';
import { isRealSignal } from '../../../energy/accounting/emissions.ts';
import { type GridNow, watchGrid } from '../../../energy/provider/inputs/grid-data.ts';
import { expectedSlots } from '../../../energy/provider/setup/day-forecast.ts';
import {
  assumedCloudFactor,
  assumedIntensity,
  hasMeter,
  simulateSite,
} from '../../../energy/provider/setup/simulate-site.ts';
import { HOUR_MS, meanOver, type Series, valueAt } from '../../../energy/series.ts';
import { minTrainPowerW } from '../../../energy/site/site-file.ts';
import type { Site } from '../../../energy/site/site-schema.ts';
import { assumedWeather } from '../../../energy/site/solar.ts';
import type { IntensityFigures } from '../../../energy/sources/index.ts';
import { MAX_RELATIVE_PRICE, type OfferEmissions } from '../../../market/core/model/terms.ts';
import { HelioError } from '../../../util/errors.ts';
import { type AskForRates, ServerRatesClient } from './server-rates-client.ts';

/** An offer's estimate of the emissions that training would cause, for the scheduler of a community server. */

const HOURS = 48;
const MAX_G_PER_KWH = 5_000;

const rounded = (gPerKWh: number): number | null =>
  Number.isNaN(gPerKWh) ? null : Math.round(Math.min(MAX_G_PER_KWH, Math.max(0, gPerKWh)));

/** Follows the carbon intensity source of a site file, which its owner may change at any time. */
export class OfferedEmissions {
  readonly #folder: string;
  readonly #say: (sentence: string) => void;
  readonly #server: ServerRatesClient | undefined;
  #source = '';
  #opening = Promise.resolve();
  #grid: GridNow | undefined;
  #sun: { readonly site: Site; readonly fromMs: number; readonly shares: SunShares } | undefined;

  /** @param folder the site's state folder, whose cache the islands share */
  constructor(folder: string, say: (sentence: string) => void, askServer?: AskForRates) {
    this.#folder = folder;
    this.#say = say;
    this.#server = askServer && new ServerRatesClient(askServer, folder, say);
  }

  /** Resolves once the rates are those of the site's source for the current five minutes, for example after waking. */
  async fresh(site: Site): Promise<void> {
    const source = JSON.stringify([site.grid, site.location]);
    if (source !== this.#source) this.#opening = this.#open(site, source);
    await this.#opening;
    await Promise.all([this.#grid?.fresh(), this.#server?.fresh(site)]);
  }

  /** Without a usable source, offers state the assumed intensity. */
  async #open(site: Site, source: string): Promise<void> {
    this.#source = source;
    this.close();
    try {
      const weather = { kind: 'clear-sky', cloudFactor: assumedCloudFactor(site) } as const;
      const opened = await watchGrid({ ...site, weather }, this.#folder, this.#say);
      if (source === this.#source) this.#grid = opened;
      else opened.close();
    } catch (error) {
      if (!(error instanceof HelioError)) throw error;
      this.#say(`the offer lacks a forecast of the carbon intensity: ${error.what} ${error.remedy}`);
    }
  }

  /** Cheap enough to call for every offer, so that an offer always has the live rate. */
  at(site: Site, nowMs: number): OfferEmissions {
    const fromMs = nowMs - (nowMs % HOUR_MS);
    if (this.#sun?.site !== site || this.#sun.fromMs !== fromMs)
      this.#sun = { site, fromMs, shares: sunSharesOf(site, fromMs) };
    return emissionsOf(site, this.#grid?.intensities() ?? {}, nowMs, this.#grid?.price(), this.#sun.shares);
  }

  close(): void {
    this.#grid?.close();
    this.#grid = undefined;
  }
}

type SunShares = Pick<OfferEmissions, 'curtailedShare' | 'solarShare'>;

export function emissionsOf(
  site: Site,
  { marginalG, averageG }: IntensityFigures,
  nowMs: number,
  price?: Series,
  shares: SunShares = sunSharesOf(site, nowMs - (nowMs % HOUR_MS)),
): OfferEmissions {
  const fromMs = nowMs - (nowMs % HOUR_MS);
  const hourly = (of: Series): number[] =>
    Array.from({ length: HOURS }, (_, hour) => meanOver(of, fromMs + hour * HOUR_MS, fromMs + (hour + 1) * HOUR_MS));
  const isKnown = (series: Series | undefined): boolean =>
    series !== undefined && !Number.isNaN(valueAt(series, nowMs));
  const series = [marginalG, averageG].find(isKnown);
  const isMarginal = series !== undefined && series === marginalG && isRealSignal(series.origin);
  const gPerKWh = series === undefined ? [] : hourly(series).map(rounded);
  // A constant, whether configured or a fallback, is no signal.
  const isAverage = series !== undefined && (series.origin.quality !== 'assumed' || varies(gPerKWh));
  const relativePrice = isMarginal || isAverage || price === undefined ? [] : relativePrices(hourly(price));
  return {
    signal: isMarginal ? 'marginal' : 'average',
    basis: isMarginal ? 'marginal' : isAverage ? 'average' : varies(relativePrice) ? 'price' : 'none',
    // Only a service's rates have a vintage. Their method names the service and the region, before any remarks.
    ...(series?.origin.vintage !== undefined && { grid: series.origin.method.split(';')[0]!.slice(0, 64) }),
    nowGPerKWh: rounded(series === undefined ? assumedIntensity(site) : valueAt(series, nowMs))!,
    fromS: fromMs / 1000,
    gPerKWh,
    ...shares,
    ...(varies(relativePrice) && { relativePrice }),
  };
}

const varies = (values: readonly (number | null)[]): boolean =>
  new Set(values.filter((value) => value !== null)).size > 1;

const hundredths = (value: number, max: number): number => Math.max(0, Math.min(max, Math.round(100 * value) / 100));

/** The price ÷ its mean, in a form that keeps the order of the hours if prices are negative. */
function relativePrices(prices: readonly number[]): (number | null)[] {
  const known = prices.filter((price) => !Number.isNaN(price));
  const meanOf = (values: readonly number[]): number => values.reduce((a, b) => a + b, 0) / values.length;
  const [mean, scale] = [meanOf(known), meanOf(known.map(Math.abs)) || 1];
  return prices.map((price) =>
    Number.isNaN(price) ? null : hundredths(1 + (price - mean) / scale, MAX_RELATIVE_PRICE),
  );
}

function sunSharesOf(site: Site, fromMs: number): SunShares {
  const solar = solarShares(site, fromMs);
  // Curtailed power is solar power, so the forecast's error limits it too.
  const limited = (share: number, hour: number): number => (hasMeter(site) ? share : Math.min(share, solar[hour] ?? 1));
  return { curtailedShare: curtailedShares(site, fromMs).map(limited), solarShare: solar.map((share) => share ?? 0) };
}

/**
 * From a simulation with an average household, so the offer does not reveal when people are at home. An hour without
 * training has no share.
 */
function solarShares(site: Site, fromMs: number): (number | undefined)[] {
  if (site.solar === undefined) return [];
  const slots = expectedSlots(site, simulateSite(site, fromMs, fromMs + HOURS * HOUR_MS));
  const byHour = Map.groupBy(slots, (slot) => Math.floor((slot.fromMs - fromMs) / HOUR_MS));
  return Array.from({ length: HOURS }, (_, hour) => {
    const sum = (key: 'sunWh' | 'computeWh'): number =>
      (byHour.get(hour) ?? []).reduce((wh, slot) => wh + slot[key], 0);
    return sum('computeWh') === 0 ? undefined : hundredths(sum('sunWh') / sum('computeWh'), 1);
  });
}

/** Simulates the home without training, from a day earlier so that the battery's initial charge does not matter. */
function curtailedShares(site: Site, fromMs: number): number[] {
  if (site.solar?.exportLimitW === undefined) return [];
  // Mode waste lowers the machine's power to what is curtailed.
  const neededW = site.policy.mode === 'waste' ? minTrainPowerW(site.machine) : site.machine.trainW;
  const shares = new Array<number>(HOURS).fill(0);
  const around = { weatherAt: assumedWeather(site, assumedCloudFactor(site)), intensityGPerKWh: () => 0 };
  const home = new SimulatedHome(site, fromMs - 24 * HOUR_MS, around, (span) => {
    const hours = (span.toMs - span.fromMs) / HOUR_MS;
    const hour = Math.floor((span.fromMs - fromMs) / HOUR_MS);
    if (hour >= 0 && hour < HOURS) shares[hour]! += Math.min(hours, span.flows.curtailedWh / neededW);
  });
  home.advance(fromMs + HOURS * HOUR_MS, 0);
  return shares.map((share) => hundredths(share, 1));
}
