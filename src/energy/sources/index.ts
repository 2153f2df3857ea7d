import { HelioError } from '../../util/errors.ts';
import type { RawTable } from '../../util/formats/raw-table.ts';
import type { Origin } from '../figure.ts';
import { syntheticGrid } from '../grid/synthetic.ts';
import { priceSeries } from '../grid/tariff.ts';
import { syntheticSky, weatherUnder } from '../grid/weather.ts';
import { ZONES, type Zone, zoneOf } from '../grid/zones.ts';
import { HOUR_MS, type Series } from '../series.ts';
import type { IntensityConfig, TariffConfig, WeatherConfig } from '../site/sources-schema.ts';
import { clearSkyWeather, type Place, type Weather } from '../sun/index.ts';
import { evccTariff } from './evcc.ts';
import type { Feed, FeedValue, SourceDeps } from './feed.ts';
import { midasFeed } from './midas.ts';
import { openMeteoFeed } from './open-meteo.ts';
import { INTENSITY, type Points, PRICE, seriesFrom, withLatestHeld } from './points.ts';
import { electricityMapsFeed, G_PER_KWH_OF_LB_PER_MWH, gbCarbonIntensityFeed, wattTimeFeed } from './services.ts';
import { readTable, readWorkbook, type SeriesContext, type TableFile } from './table-file.ts';
import { checkUnit, warnOfPriceColumn, warnOfPriceUnit } from './unit-checks.ts';
import { AIR_C, WIND_M_PER_S, weatherFile } from './weather-file.ts';
import { weatherIn } from './weather-table.ts';

export type { SourceDeps } from './feed.ts';

export interface SourcesConfig {
  readonly zone?: string | undefined;
  readonly place: Place;
  readonly timeZone: string;
  readonly intensity: IntensityConfig;
  readonly tariff?: TariffConfig | undefined;
  readonly weather: WeatherConfig;
  /** Needed if a source is an .xlsx file; see {@link withWorkbooks}. */
  readonly workbooks?: SeriesContext['workbooks'];
}

/** Average intensity is for reports, marginal intensity for decisions. They are never summed. */
export interface IntensityFigures {
  readonly averageG?: Series;
  readonly marginalG?: Series;
}
export interface TariffFigures {
  readonly perKWh: Series;
  readonly currency: string;
}
export interface WeatherFigures {
  /** Returns undefined if the weather is unknown. */
  readonly at: (atMs: number) => Weather | undefined;
  readonly origin: Origin;
}

export interface Sources {
  /** Empty if neither the source nor a fallback has data. */
  intensity(fromMs: number, toMs: number): Promise<IntensityFigures>;
  /** Undefined without a tariff. */
  tariff(fromMs: number, toMs: number): Promise<TariffFigures | undefined>;
  weather(fromMs: number, toMs: number): Promise<WeatherFigures>;
}

/** At most this many hours (two years) of a range are searched for weather data. */
const MAX_HOURS = 17_544;

type Get<T> = (fromMs: number, toMs: number) => Promise<T>;
interface Link<T> {
  readonly kind: string;
  readonly get: Get<T>;
}

/** Reads the .xlsx files among the sources, which {@link openSources} cannot do synchronously. */
export async function withWorkbooks(config: SourcesConfig): Promise<SourcesConfig> {
  const sources = [config.intensity, config.tariff, config.weather].flatMap((source) =>
    source === undefined ? [] : [source, ...('fallback' in source ? source.fallback : [])],
  );
  const workbooks = new Map<string, RawTable>();
  for (const source of sources) {
    if (source.kind !== 'file' || !/\.xls[xm]$/i.test(source.path)) continue;
    workbooks.set(
      source.path,
      await readWorkbook(source.path, ['value' in source ? source.value : source.columns.ghiWPerM2]),
    );
  }
  return { ...config, workbooks };
}

const contextOf = ({ timeZone, workbooks }: SourcesConfig, { say }: SourceDeps): SeriesContext => ({
  siteTimeZone: timeZone,
  workbooks,
  say,
});

/** @throws HelioError HELIO-6203 for a file, zone or token that is wrong or missing */
export function openSources(config: SourcesConfig, deps: SourceDeps): Sources {
  const { intensity, tariff, weather } = config;
  const fallbacks = 'fallback' in intensity ? intensity.fallback : [];
  const intensities = [intensity, ...fallbacks].map((each) => ({
    kind: each.kind,
    get: intensityOf(each, config, deps),
  }));
  const skies = [weather, ...('fallback' in weather ? weather.fallback : [])].map((each) => ({
    kind: each.kind,
    get: weatherOf(each, config, deps),
  }));
  const prices = tariff === undefined ? undefined : tariffOf(tariff, config, deps);
  return {
    intensity: (fromMs, toMs) =>
      firstOf(intensities, fromMs, toMs, hasIntensity, (figures, insteadOf) => ({
        ...(figures.averageG && { averageG: marked(figures.averageG, insteadOf) }),
        ...(figures.marginalG && { marginalG: marked(figures.marginalG, insteadOf) }),
      })).then((found) => found ?? {}),
    tariff: async (fromMs, toMs) =>
      prices?.(fromMs, toMs).catch((error: unknown) => {
        // Treat the price as unknown. The feed has already logged the error.
        if (error instanceof HelioError) return undefined;
        throw error;
      }),
    weather: (fromMs, toMs) =>
      firstOf(skies, fromMs, toMs, isWeather(fromMs, toMs), (figures, insteadOf) => ({
        ...figures,
        origin: { ...figures.origin, insteadOf },
      })).then((found) => found ?? { at: () => undefined, origin: { quality: 'assumed', method: 'no weather known' } }),
  };
}

/** The result of the first source in the chain that has data. A fallback's result notes why the primary failed. */
async function firstOf<T>(
  chain: readonly Link<T>[],
  fromMs: number,
  toMs: number,
  has: (value: T) => boolean,
  markFallback: (value: T, insteadOf: string) => T,
): Promise<T | undefined> {
  let insteadOf: string | undefined;
  for (const { kind, get } of chain) {
    let value: T;
    try {
      value = await get(fromMs, toMs);
    } catch (error) {
      if (!(error instanceof HelioError)) throw error;
      insteadOf ??= error.what;
      continue;
    }
    if (has(value)) return insteadOf === undefined ? value : markFallback(value, insteadOf);
    insteadOf ??= `${kind} has no data for these hours`;
  }
  return undefined;
}

const hasIntensity = ({ averageG, marginalG }: IntensityFigures): boolean =>
  [averageG, marginalG].some((series) => series?.values.some((value) => !Number.isNaN(value)));

/** Whether the weather is known at the start of at least one hour in the range. */
const isWeather =
  (fromMs: number, toMs: number) =>
  ({ at }: WeatherFigures): boolean => {
    const hours = Math.min(MAX_HOURS, Math.ceil((toMs - fromMs) / HOUR_MS));
    for (let i = 0; i < hours; i++) if (at(fromMs + i * HOUR_MS) !== undefined) return true;
    return hours <= 0;
  };

const marked = (series: Series, insteadOf: string): Series => ({ ...series, origin: { ...series.origin, insteadOf } });

const G_PER_KWH_OF = new Map([
  ['g/kWh', 1],
  ['kg/MWh', 1],
  ['kg/kWh', 1000],
  ['lb/MWh', G_PER_KWH_OF_LB_PER_MWH],
]);

function zoneNamed(name: string | undefined): Zone {
  const zone = name === undefined ? undefined : zoneOf(name);
  if (zone !== undefined) return zone;
  throw new HelioError(
    'HELIO-6203',
    `There is no synthetic zone ${name ?? '(none is named)'}.`,
    `Set \`zone\` to one of ${ZONES.map((each) => each.name).join(', ')}.`,
  );
}

function realZone(name: string | undefined, kind: string): string {
  if (name !== undefined) return name;
  throw new HelioError('HELIO-6203', `${kind} needs a zone, and none is named.`, 'Set `zone` under `grid`.');
}

function intensityOf(config: IntensityConfig, site: SourcesConfig, deps: SourceDeps): Get<IntensityFigures> {
  switch (config.kind) {
    case 'constant': {
      const origin: Origin = { quality: 'assumed', method: `${config.gPerKWh} g/kWh for all hours` };
      return async (fromMs, toMs) => ({ averageG: constantSeries(config.gPerKWh, fromMs, toMs, origin) });
    }
    case 'file': {
      const points = pointsOf(config, G_PER_KWH_OF.get(config.unit)!, contextOf(site, deps));
      checkUnit(points, config);
      const origin: Origin = { quality: 'modelled', method: `${config.path}, ${config.unit}` };
      return async (fromMs, toMs) => {
        const series = seriesFrom(points, INTENSITY, fromMs, toMs, origin);
        return config.signal === 'average' ? { averageG: series } : { marginalG: series };
      };
    }
    case 'synthetic': {
      const zone = zoneNamed(config.zone ?? site.zone);
      return async (fromMs, toMs) => {
        const { averageG, marginalG } = syntheticGrid(zone, config.seed, fromMs, toMs);
        return { averageG, marginalG };
      };
    }
    default:
      return serviceIntensity(config, site.zone, deps);
  }
}

export type ServiceConfig = Extract<IntensityConfig, { readonly fallback: unknown }>;

/** One web service, without its fallbacks. The result rejects with the service's error. */
export function serviceIntensity(
  config: ServiceConfig,
  siteZone: string | undefined,
  deps: SourceDeps,
): Get<IntensityFigures> {
  switch (config.kind) {
    case 'gb-carbon-intensity':
      if (siteZone !== undefined && !/^(GB|UK)(?!-NIR)(-|$)/i.test(siteZone))
        throw new HelioError(
          'HELIO-6203',
          `gb-carbon-intensity covers only Great Britain, but grid.zone is ${siteZone}.`,
          'Use another kind of intensity, or set zone: GB.',
        );
      return fromFeed(gbCarbonIntensityFeed(config, deps), deps, 'GB Carbon Intensity API, average', (averageG) => ({
        averageG,
      }));
    case 'midas': {
      const feed = midasFeed(config.baseUrl, config.region, deps);
      return fromFeed(feed, deps, `MIDAS ${config.region}, marginal`, (marginalG) => ({ marginalG }));
    }
    case 'electricity-maps': {
      const zone = realZone(config.zone ?? siteZone, config.kind);
      const method = `Electricity Maps ${zone}, average`;
      return fromFeed(electricityMapsFeed(config, zone, deps), deps, method, (averageG) => ({ averageG }));
    }
    case 'watttime': {
      const zone = realZone(config.zone ?? siteZone, config.kind);
      return fromFeed(wattTimeFeed(config, zone, deps), deps, `WattTime ${zone}, marginal`, (marginalG) => ({
        marginalG,
      }));
    }
  }
}

/** @param factor conversion from the file's unit */
const pointsOf = (file: TableFile & { readonly value: string }, factor: number, context: SeriesContext): Points => ({
  stepMs: file.stepMinutes * 60_000,
  points: readTable(file, [file.value], context).map(([atMs, value]) => [atMs, value! * factor]),
});

/** Rounds the range outward to whole hours, so that one cached response serves the whole hour. */
const fromFeed =
  (
    feed: Feed<Points>,
    { nowMs }: SourceDeps,
    method: string,
    named: (series: Series) => IntensityFigures,
  ): Get<IntensityFigures> =>
  async (fromMs, toMs) => {
    const fed = await feed.get(Math.floor(fromMs / HOUR_MS) * HOUR_MS, Math.ceil(toMs / HOUR_MS) * HOUR_MS);
    return named(seriesFrom(withLatestHeld(fed.value, nowMs()), INTENSITY, fromMs, toMs, originOf(fed, method)));
  };

const originOf = ({ fetchedMs, stale }: FeedValue<unknown>, method: string): Origin => ({
  quality: 'modelled',
  method,
  vintage: new Date(fetchedMs).toISOString(),
  ...(stale === undefined ? {} : { insteadOf: stale }),
});

function constantSeries(value: number, fromMs: number, toMs: number, origin: Origin): Series {
  const startMs = Math.floor(fromMs / HOUR_MS) * HOUR_MS;
  const values = new Float64Array(Math.max(0, Math.ceil((toMs - startMs) / HOUR_MS))).fill(value);
  return { startMs, stepMs: HOUR_MS, values, origin };
}

function tariffOf(config: TariffConfig, site: SourcesConfig, deps: SourceDeps): Get<TariffFigures> {
  const { currency } = config;
  switch (config.kind) {
    case 'constant':
    case 'time-of-use': {
      const origin: Origin = { quality: 'assumed', method: `${config.kind} tariff of the site file` };
      const tariff = { ...config, timeZone: site.timeZone };
      return async (fromMs, toMs) => ({ perKWh: priceSeries(tariff, fromMs, toMs, origin), currency });
    }
    case 'file': {
      warnOfPriceColumn(config, deps);
      const points = pointsOf(config, config.unit === 'MWh' ? 0.001 : 1, contextOf(site, deps));
      warnOfPriceUnit(points, config, deps);
      const origin: Origin = { quality: 'assumed', method: config.path };
      return async (fromMs, toMs) => ({ perKWh: seriesFrom(points, PRICE, fromMs, toMs, origin), currency });
    }
    case 'evcc': {
      const feed = evccTariff(config, deps);
      return async (fromMs, toMs) => {
        const fed = await feed.get(fromMs, toMs);
        return {
          perKWh: seriesFrom(fed.value, PRICE, fromMs, toMs, originOf(fed, 'evcc, tariff of the grid')),
          currency,
        };
      };
    }
    case 'synthetic': {
      const zone = zoneNamed(config.zone ?? site.zone);
      return async (fromMs, toMs) => {
        const { priceShare } = syntheticGrid(zone, config.seed, fromMs, toMs);
        return { perKWh: { ...priceShare, values: priceShare.values.map((share) => share * config.perKWh) }, currency };
      };
    }
  }
}

function weatherOf(config: WeatherConfig, site: SourcesConfig, deps: SourceDeps): Get<WeatherFigures> {
  const { place } = site;
  switch (config.kind) {
    case 'clear-sky': {
      const { cloudFactor } = config;
      const air = `${AIR_C} °C, wind ${WIND_M_PER_S} m/s`;
      const origin: Origin = { quality: 'assumed', method: `clear sky × ${cloudFactor}, ${air}` };
      return async () => ({ at: (atMs) => clearSkyWeather(place, atMs, AIR_C, WIND_M_PER_S, cloudFactor), origin });
    }
    case 'file': {
      const table = weatherFile(config, contextOf(site, deps));
      const origin: Origin = { quality: 'modelled', method: [config.path, ...table.remarks].join('; ') };
      return async () => ({ at: (atMs) => weatherIn(table, atMs), origin });
    }
    case 'synthetic':
      return async (fromMs, toMs) => {
        const sky = syntheticSky(place, config, fromMs, toMs);
        return { at: (atMs) => weatherUnder(sky, place, atMs), origin: sky.cloudFactor.origin };
      };
    case 'open-meteo': {
      const feed = openMeteoFeed(config, place, deps);
      return async (fromMs, toMs) => {
        const fed = await feed.get(fromMs, toMs);
        const method = [`Open-Meteo, every ${config.stepMinutes} min`, ...fed.value.remarks].join('; ');
        return { at: (atMs) => weatherIn(fed.value, atMs), origin: originOf(fed, method) };
      };
    }
  }
}
