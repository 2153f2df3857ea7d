import { z } from 'zod';
import type { WeatherConfig } from '../site/sources-schema.ts';
import type { Place } from '../sun/index.ts';
import { Feed, type SourceDeps } from './feed.ts';
import { fetchJson, NoAnswer, serviceUrl } from './fetch-json.ts';
import { parseResponse, secret } from './services.ts';
import { AIR_C, WIND_M_PER_S } from './weather-file.ts';
import { type WeatherTable, weatherTable } from './weather-table.ts';

const UNITS = {
  shortwave_radiation: 'W/m²',
  direct_normal_irradiance: 'W/m²',
  diffuse_radiation: 'W/m²',
  temperature_2m: '°C',
  wind_speed_10m: 'm/s',
} as const;

const column = z.array(z.number().nullable()).max(2_000);
const steps = z.object({
  time: z.array(z.int()).max(2_000),
  shortwave_radiation: column,
  direct_normal_irradiance: column,
  diffuse_radiation: column,
  temperature_2m: column,
  wind_speed_10m: column,
});
const units = z.record(z.string().max(100), z.string().max(100)).optional();
const SCHEMAS = {
  15: z
    .object({ minutely_15: steps, minutely_15_units: units })
    .transform(({ minutely_15, minutely_15_units }) => ({ steps: minutely_15, units: minutely_15_units })),
  60: z
    .object({ hourly: steps, hourly_units: units })
    .transform(({ hourly, hourly_units }) => ({ steps: hourly, units: hourly_units })),
};

const NAME = 'Open-Meteo';

/** Weather feed for a location: yesterday, today and three days ahead. */
export function openMeteoFeed(
  { baseUrl, stepMinutes, token }: Extract<WeatherConfig, { kind: 'open-meteo' }>,
  place: Place,
  deps: SourceDeps,
): Feed<WeatherTable> {
  const url = serviceUrl(baseUrl, '/v1/forecast');
  const query = {
    latitude: String(place.latitudeDeg),
    longitude: String(place.longitudeDeg),
    [stepMinutes === 15 ? 'minutely_15' : 'hourly']: Object.keys(UNITS).join(),
    wind_speed_unit: 'ms',
    timeformat: 'unixtime',
    timezone: 'GMT',
    past_days: '1',
    forecast_days: '4',
  };
  for (const [key, value] of Object.entries(query)) url.searchParams.set(key, value);
  const parse = (answer: unknown): WeatherTable => tableOf(answer, stepMinutes);
  return new Feed(
    {
      name: 'open-meteo',
      about: url.href,
      async ask(fromMs) {
        const asked = new URL(url);
        if (token !== undefined) asked.searchParams.set('apikey', secret(token, deps));
        const { timeoutMs = 10_000, nowMs } = deps;
        const answer = await fetchJson(NAME, asked, { timeoutMs, nowMs });
        parse(answer);
        const lastS = parseResponse(NAME, SCHEMAS[stepMinutes], answer).steps.time.at(-1) ?? 0;
        if (lastS * 1000 <= fromMs)
          throw new NoAnswer(
            'HELIO-6202',
            `${NAME}: the response is stale: it ends at ${new Date(lastS * 1000).toISOString()}, but the local time is ${new Date(nowMs()).toISOString()}.`,
            'Check the system clock. The request is retried later.',
          );
        return answer;
      },
      parse,
    },
    deps,
  );
}

function tableOf(answer: unknown, stepMinutes: 15 | 60): WeatherTable {
  const { steps, units } = parseResponse(NAME, SCHEMAS[stepMinutes], answer);
  for (const [name, wanted] of Object.entries(UNITS)) {
    const unit = units?.[name];
    // A variable that the weather model lacks has the unit "undefined", and nulls for values.
    const isEmpty = steps[name as keyof typeof UNITS].every((value) => value === null);
    if (unit === undefined || unit === wanted || isEmpty) continue;
    throw new NoAnswer(
      'HELIO-6202',
      `${NAME} returned ${name} in ${unit}, but ${wanted} was requested.`,
      'Check the base URL: the service ignores the requested units.',
    );
  }
  const stepMs = stepMinutes * 60_000;
  let assumed = 0;
  const rows = steps.time.map((endS, i) => {
    const [ghiWPerM2, airC, windMPerS] = [
      steps.shortwave_radiation[i],
      steps.temperature_2m[i],
      steps.wind_speed_10m[i],
    ];
    const [dniWPerM2, dhiWPerM2] = [steps.direct_normal_irradiance[i], steps.diffuse_radiation[i]];
    if (ghiWPerM2 != null && (airC == null || windMPerS == null)) assumed++;
    return {
      // Radiation is the mean over the step that ends at its time.
      startMs: endS * 1000 - stepMs,
      ghiWPerM2: ghiWPerM2 ?? Number.NaN,
      // Only global irradiance is essential: its direct and diffuse parts can be derived.
      ...(dniWPerM2 == null || dhiWPerM2 == null ? {} : { dniWPerM2, dhiWPerM2 }),
      airC: airC ?? AIR_C,
      windMPerS: windMPerS ?? WIND_M_PER_S,
    };
  });
  const table = weatherTable(rows, stepMs);
  return assumed === 0 ? table : { ...table, remarks: [...table.remarks, `air or wind assumed in ${assumed} steps`] };
}
