import path from 'node:path';
import { WORLD_AVERAGE_G_PER_KWH } from '../../../util/carbon.ts';
import type { AverageIntensity, MarginalIntensity, Tariff } from '../../accounting/index.ts';
import type { Origin } from '../../figure.ts';
import { HOUR_MS, type Series, valueAt } from '../../series.ts';
import type { Site } from '../../site/site-schema.ts';
import {
  type IntensityFigures,
  openSources,
  type TariffFigures,
  type WeatherFigures,
  withWorkbooks,
} from '../../sources/index.ts';
import { LIVE_STEP_MS } from '../../sources/services.ts';
import { DataMeter } from './data-usage.ts';
import { withServerRates } from './server-rates.ts';

/** A site's grid and weather data, refreshed in the background so that the policy never waits for a web service. */
export interface GridNow {
  /** Average carbon intensity if known, otherwise marginal; undefined if neither is known. */
  intensityGPerKWh(atMs: number): number | undefined;
  pricePerKWh(atMs: number): number | undefined;
  /** Both intensities, for the energy log. The average falls back to the world average, marked as assumed. */
  average(atMs: number): AverageIntensity;
  marginal(atMs: number): MarginalIntensity | undefined;
  tariff(atMs: number): Tariff | undefined;
  /** Forecasts; undefined if unavailable. */
  intensity(): Series | undefined;
  /** As in the energy log: with the rates of a community server, where the site has none of its own. */
  intensities(): IntensityFigures;
  price(): Series | undefined;
  weather(): WeatherFigures;
  /** Resolves once the data are those of the current five minutes, or their sources have failed. Never rejects. */
  fresh(): Promise<void>;
  close(): void;
}

const WORLD = {
  kind: 'average',
  scope: 'unstated',
  gPerKWh: WORLD_AVERAGE_G_PER_KWH,
  origin: {
    quality: 'assumed',
    method: "the world's average",
    insteadOf: 'the zone’s carbon intensity, which is not configured',
  },
} as const;

/** Timers stand still while the machine sleeps, so this one only compares the wall clock with the last refresh. */
const CHECK_MS = 2_000;
/** After waking, the network may need some seconds. A source's own backoff limits the requests. */
const RETRY_MS = 15_000;
const AHEAD_MS = 48 * HOUR_MS;

function known(series: Series | undefined, atMs: number): number | undefined {
  const value = series === undefined ? Number.NaN : valueAt(series, atMs);
  return Number.isNaN(value) ? undefined : value;
}

/** The source of a series' value for the current time; undefined if it has none, even if later hours are known. */
const originNow = (series: Series | undefined): Origin | undefined =>
  known(series, Date.now()) === undefined ? undefined : series?.origin;

/** @throws HelioError HELIO-6203 if a data file or zone in the site file is invalid */
export async function watchGrid(site: Site, folder: string, say: (sentence: string) => void): Promise<GridNow> {
  const { grid, location, weather } = site;
  const zone = grid.zone ?? 'unnamed';
  const sources = openSources(
    await withWorkbooks({
      zone: grid.zone,
      place: location,
      timeZone: location.timeZone,
      intensity: grid.intensity,
      tariff: grid.tariff,
      weather,
    }),
    {
      nowMs: Date.now,
      random: Math.random,
      cacheFolder: path.join(folder, 'sources'),
      env: process.env,
      say,
      onBytes(bytes) {
        const meter = new DataMeter(folder, Date.now, say);
        meter.add(bytes);
        meter.save();
      },
    },
  );
  let intensity: IntensityFigures = {};
  let tariff: TariffFigures | undefined;
  let sky: WeatherFigures = { at: () => undefined, origin: { quality: 'assumed', method: 'no weather known' } };
  const notices = {
    intensity: fallbackNotice('carbon intensity', say),
    price: fallbackNotice('electricity price', say),
    weather: fallbackNotice('weather', say),
  };
  const held = (): Series | undefined => intensity.averageG ?? intensity.marginalG;
  const refresh = async (): Promise<void> => {
    const fromMs = Math.floor(Date.now() / HOUR_MS) * HOUR_MS;
    const toMs = fromMs + AHEAD_MS;
    [intensity, tariff, sky] = await Promise.all([
      sources.intensity(fromMs, toMs),
      sources.tariff(fromMs, toMs),
      sources.weather(fromMs, toMs),
    ]);
    notices.intensity(originNow(held()));
    if (grid.tariff !== undefined) notices.price(originNow(tariff?.perKWh));
    notices.weather(sky.at(Date.now()) === undefined ? undefined : sky.origin);
  };
  let refreshedMs = Date.now();
  await refresh();
  let pending: Promise<void> | undefined;
  const fresh = (): Promise<void> => {
    const nowMs = Date.now();
    const origin = originNow(held());
    const isFailing = origin === undefined || origin.insteadOf !== undefined;
    const isDue =
      Math.floor(nowMs / LIVE_STEP_MS) !== Math.floor(refreshedMs / LIVE_STEP_MS) ||
      (isFailing && nowMs - refreshedMs >= RETRY_MS);
    if (pending !== undefined || !isDue) return pending ?? Promise.resolve();
    refreshedMs = nowMs;
    pending = refresh()
      .catch((error: unknown) => say(`Grid and weather data could not be refreshed: ${String(error)}`))
      .finally(() => {
        pending = undefined;
      });
    return pending;
  };
  const intensities = withServerRates(site, folder, () => intensity);
  const timer = setInterval(fresh, CHECK_MS);
  timer.unref();
  return {
    intensityGPerKWh: (atMs) => known(held(), atMs),
    pricePerKWh: (atMs) => known(tariff?.perKWh, atMs),
    average: (atMs) => {
      const { averageG } = intensities();
      const gPerKWh = known(averageG, atMs);
      if (gPerKWh === undefined) return { ...WORLD, zone };
      return { kind: 'average', scope: 'unstated', gPerKWh, zone, origin: averageG!.origin };
    },
    marginal: (atMs) => {
      const { marginalG } = intensities();
      const gPerKWh = known(marginalG, atMs);
      return gPerKWh === undefined ? undefined : { kind: 'marginal', gPerKWh, zone, origin: marginalG!.origin };
    },
    tariff: (atMs) => {
      const perKWh = known(tariff?.perKWh, atMs);
      return perKWh === undefined ? undefined : { perKWh, currency: tariff!.currency };
    },
    intensity: held,
    intensities,
    price: () => tariff?.perKWh,
    weather: () => sky,
    fresh,
    close: () => clearInterval(timer),
  };
}

/** Logs once when a value switches to a fallback source, and once when it switches back. The source logs the cause. */
export function fallbackNotice(what: string, say: (sentence: string) => void): (origin: Origin | undefined) => void {
  let before: 'own' | 'stale' | 'stand-in' | 'unknown' = 'own';
  return (origin) => {
    // Only a service's response has a vintage, and a service is never a fallback.
    const substitute = origin?.vintage === undefined ? 'stand-in' : 'stale';
    const now = origin === undefined ? 'unknown' : origin.insteadOf === undefined ? 'own' : substitute;
    if (now === before) return;
    before = now;
    if (origin === undefined) say(`${what} is not known.`);
    else if (now === 'own') say(`${what} comes from ${origin.method} again.`);
    else if (now === 'stale')
      say(`${what}: using the forecast of ${origin.vintage} from ${origin.method}, until it is six hours old.`);
    else say(`${what}: falling back to ${origin.method} (${origin.quality}).`);
  };
}
