import { z } from 'zod';
import { pricePerKWhSchema as price } from '../../exchange/protocol/forecast.ts';
import { WORLD_AVERAGE_G_PER_KWH } from '../../util/carbon.ts';
import { isTimeZone } from '../../util/formats/time-zones.ts';
import { MIDAS_REGIONS } from '../grid/regions.ts';
import { CLIMATES, type Climate } from '../grid/weather.ts';
import { hoursSchema } from '../policy/policy-schema.ts';

/** Schemas of a site's data sources: carbon intensity, tariff and weather. */

const gPerKWh = z.number().min(0).max(5_000);
const currency = z
  .string()
  .regex(/^[A-Z]{3}$/, 'three capital letters, like EUR')
  .default('EUR')
  .describe('ISO 4217 currency code of the prices.');
const seed = z
  .int()
  .min(0)
  .max(2 ** 31)
  .default(1)
  .describe('Random seed. Another seed gives another series with the same statistics.');
export const baseUrl = z
  .url({ protocol: /^https?$/, abort: true, error: 'it must be a URL that begins with https:// or http://' })
  .max(300)
  .refine((text) => {
    const { username, password, search, hash } = new URL(text);
    return username + password + search + hash === '';
  }, 'the URL must not contain a user, password, query or #, because it appears in messages. Put a token under `token`');
const zone = z.string().min(1).max(60).optional().describe('Zone name for this source. Default: `grid.zone`.');
const tokenFrom = z.strictObject({
  env: z.string().min(1).max(100).optional().describe('Environment variable that contains the secret.'),
  file: z.string().min(1).max(1_000).optional().describe('File whose first line is the secret.'),
});
const column = z.string().min(1).max(100);
const table = {
  path: z.string().min(1).max(1_000).describe('Path of a text table such as CSV, an .xlsx workbook, or a .json file.'),
  time: column
    .default('time')
    .describe(
      "Column with each row's start time. If there is no column named `time`, the only column of times is used.",
    ),
  timeZone: z
    .string()
    .max(64)
    .refine(isTimeZone, 'expected an IANA time zone such as Europe/Berlin, UTC, or an offset such as "+01:00"')
    .optional()
    .describe(
      'Time zone of timestamps that have none. Default: the zone in the column name, else `location.timeZone`.',
    ),
  dates: z
    .enum(['day-first', 'month-first'])
    .optional()
    .describe('Order of day and month in dates such as 03/04/2026, if the file is ambiguous.'),
  decimal: z
    .enum(['.', ','])
    .optional()
    .describe('Decimal separator in numbers such as 1.234 or 1,234, if the file is ambiguous.'),
  stepMinutes: z.number().min(1).max(1_440).default(60).describe('Duration of each row, minutes.'),
};
const file = {
  kind: z.literal('file').describe('A CSV or JSON file with a time and a value in each row.'),
  ...table,
  value: column.default('value').describe('Column with the values.'),
};

const constantIntensity = z.strictObject({
  kind: z.literal('constant').describe('One carbon intensity for all hours.'),
  gPerKWh: gPerKWh
    .default(WORLD_AVERAGE_G_PER_KWH)
    .describe('Average carbon intensity, gCO2e/kWh. The default is the world average.'),
});
const fileIntensity = z.strictObject({
  ...file,
  unit: z.enum(['g/kWh', 'kg/kWh', 'kg/MWh', 'lb/MWh']).describe('Unit of the values.'),
  signal: z
    .enum(['average', 'marginal'])
    .default('average')
    .describe('Whether the values are average or marginal emissions.'),
});
const syntheticIntensity = z.strictObject({
  kind: z.literal('synthetic').describe("Synthetic data sampled from a zone's statistics; labelled as modelled."),
  zone,
  seed,
});
const intensityFallback = z
  .array(z.discriminatedUnion('kind', [constantIntensity, fileIntensity, syntheticIntensity]))
  .max(3)
  .default([])
  .describe('Sources to try in order while the service is unavailable. Their values are marked as a fallback.');

export const gbIntensity = z.strictObject({
  kind: z
    .literal('gb-carbon-intensity')
    .describe('carbonintensity.org.uk: Great Britain only, no API key, 48-hour forecast.'),
  baseUrl: baseUrl.default('https://api.carbonintensity.org.uk').describe('Base URL of the API.'),
  fallback: intensityFallback,
});
export const electricityMapsIntensity = z.strictObject({
  kind: z.literal('electricity-maps').describe('The Electricity Maps v3 API, or a compatible service.'),
  baseUrl: baseUrl.default('https://api.electricitymaps.com').describe('Base URL of the API.'),
  zone,
  token: tokenFrom.describe('Source of the API token.'),
  products: z
    .array(z.enum(['latest', 'history', 'forecast']))
    .min(1)
    .max(3)
    .default(['latest'])
    .describe('The API endpoints that the account has access to.'),
  fallback: intensityFallback,
});
export const wattTimeIntensity = z.strictObject({
  kind: z.literal('watttime').describe('The WattTime v3 API, or a compatible service. Provides marginal emissions.'),
  baseUrl: baseUrl.default('https://api.watttime.org').describe('Base URL of the API.'),
  zone,
  user: z.string().min(1).max(200).describe('User name of the WattTime account.'),
  token: tokenFrom.describe("Source of the account's password."),
  fallback: intensityFallback,
});
export const midasIntensity = z.strictObject({
  kind: z.literal('midas').describe("The California Energy Commission's MIDAS: marginal emissions, no account."),
  region: z.enum(MIDAS_REGIONS).describe('Grid region, named after the utility or balancing authority.'),
  baseUrl: baseUrl
    .optional()
    .describe('Base URL of the API. Default: `HELIOTROPE_MIDAS_URL`, or `https://midasapi.energy.ca.gov`.'),
  fallback: intensityFallback,
});

export const intensitySchema = z.discriminatedUnion('kind', [
  constantIntensity,
  fileIntensity,
  syntheticIntensity,
  gbIntensity,
  electricityMapsIntensity,
  wattTimeIntensity,
  midasIntensity,
]);
export type IntensityConfig = z.output<typeof intensitySchema>;

export const evccAddress = {
  host: z
    .string()
    .regex(/^[A-Za-z0-9._-]{1,253}$|^\[[0-9A-Fa-f:.]{2,45}\]$/, 'a host name or IP address, without http:// and port')
    .default('evcc.local')
    .describe('Host name or IP address of evcc.'),
  port: z.int().min(1).max(65_535).default(7070).describe('HTTP port of evcc.'),
};

export const tariffSchema = z.discriminatedUnion('kind', [
  z.strictObject({
    kind: z.literal('constant').describe('One price for all hours.'),
    perKWh: price.describe('Price per kWh.'),
    currency,
  }),
  z.strictObject({
    kind: z.literal('time-of-use').describe("Prices by weekday and time of day, in the site's time zone."),
    perKWh: price.describe('Price per kWh outside all periods.'),
    periods: z
      .array(z.strictObject({ ...hoursSchema.shape, perKWh: price.describe('Price per kWh in this window.') }))
      .min(1)
      .max(50)
      .describe('Time windows with their own prices. The first match applies.'),
    currency,
  }),
  z.strictObject({ ...file, unit: z.enum(['kWh', 'MWh']).describe('Energy unit that the prices refer to.'), currency }),
  z.strictObject({
    kind: z
      .literal('synthetic')
      .describe("Prices that follow a zone's synthetic carbon intensity; labelled as assumed."),
    zone,
    seed,
    perKWh: price.default(0.3).describe('Mean price per kWh.'),
    currency,
  }),
  z.strictObject({
    kind: z.literal('evcc').describe('Current and forecast grid prices from evcc.'),
    ...evccAddress,
    currency,
  }),
]);
export type TariffConfig = z.output<typeof tariffSchema>;

const clearSky = z.strictObject({
  kind: z.literal('clear-sky').describe('Clear-sky irradiance scaled by a constant cloud factor.'),
  cloudFactor: z
    .number()
    .min(0.05)
    .max(1)
    .default(0.7)
    .describe('Mean irradiance as a share of clear-sky irradiance, 0.05 to 1.'),
});
const syntheticWeather = z.strictObject({
  kind: z
    .literal('synthetic')
    .describe('Synthetic cloud cover, temperature and wind for a climate; labelled as modelled.'),
  climate: z
    .enum(Object.keys(CLIMATES) as [Climate, ...Climate[]])
    .default('continental')
    .describe('Climate type to simulate.'),
  seed,
});
const fileWeather = z.strictObject({
  kind: z.literal('file').describe('A CSV or JSON file with a time and irradiance in each row.'),
  ...table,
  columns: z
    .strictObject({
      ghiWPerM2: column.default('ghi').describe('Column with global horizontal irradiance, W/m².'),
      dniWPerM2: column
        .optional()
        .describe('Column with direct normal irradiance, W/m². Default: derived from global irradiance.'),
      dhiWPerM2: column
        .optional()
        .describe('Column with diffuse horizontal irradiance, W/m². Default: derived from global irradiance.'),
      airC: column.optional().describe('Column with air temperature, °C. Without it, 15 °C is assumed.'),
      windMPerS: column.optional().describe('Column with wind speed, m/s. Without it, 2 m/s is assumed.'),
    })
    .prefault({})
    .describe('Column names in the file.'),
});
export const weatherSchema = z.discriminatedUnion('kind', [
  clearSky,
  fileWeather,
  syntheticWeather,
  z.strictObject({
    kind: z.literal('open-meteo').describe('The Open-Meteo API, or a compatible service.'),
    baseUrl: baseUrl.default('https://api.open-meteo.com').describe('Base URL of the API.'),
    stepMinutes: z
      .literal([15, 60])
      .default(60)
      .describe('Time resolution, minutes. Use 15 where the weather models offer it, as in Europe and North America.'),
    token: tokenFrom.optional().describe('Source of the API key, for the commercial base URL.'),
    fallback: z
      .array(z.discriminatedUnion('kind', [clearSky, fileWeather, syntheticWeather]))
      .max(3)
      .default([{ kind: 'clear-sky', cloudFactor: 0.7 }])
      .describe('Sources to try in order while the service is unavailable. Their values are marked as a fallback.'),
  }),
]);
export type WeatherConfig = z.output<typeof weatherSchema>;
