import { readFileSync } from 'node:fs';
import { z } from 'zod';
import { orUndefined } from '../../util/attempt.ts';
import { HelioError } from '../../util/errors.ts';
import { decodeText } from '../../util/formats/text-encoding.ts';
import { withoutSecrets } from '../../util/secret-text.ts';
import { HOUR_MS } from '../series.ts';
import type { IntensityConfig } from '../site/sources-schema.ts';
import { Feed, type SourceDeps } from './feed.ts';
import { fetchJson, NoAnswer, serviceUrl } from './fetch-json.ts';
import { HOLD_MS, type Points } from './points.ts';

/** Clients for carbon intensity services: GB Carbon Intensity, Electricity Maps and WattTime. */

type ConfigOf<K> = Extract<IntensityConfig, { kind: K }>;
export const TIMEOUT_MS = 10_000;
/** Marginal rates are published every five minutes. */
export const LIVE_STEP_MS = 5 * 60_000;
/** lb/MWh to g/kWh: a pound is 453.59237 g. */
export const G_PER_KWH_OF_LB_PER_MWH = 0.45359237;
export const MAX_ROWS = 20_000;
const moment = z.iso.datetime({ offset: true }).or(z.string().regex(/^\d{4}-\d\d-\d\dT\d\d:\d\d(Z|[+-]\d\d:\d\d)$/));
const iso = (ms: number): string => `${new Date(ms).toISOString().slice(0, 16)}Z`;

/** @throws NoAnswer naming the first invalid field */
export function parseResponse<T>(name: string, schema: z.ZodType<T>, answer: unknown): T {
  const parsed = schema.safeParse(answer);
  if (parsed.success) return parsed.data;
  const { path, message } = parsed.error.issues[0]!;
  throw new NoAnswer(
    'HELIO-6202',
    `${name} returned unexpected JSON: ${path.join('.') || 'top level'}: ${message.slice(0, 200)}.`,
    'Check the base URL and the zone; the service may use another API version.',
  );
}

/** A token is sent as it is, in a header or a query. A password is encoded first. */
const SECRET_FORMS = {
  token: { pattern: /^[\x21-\x7e]{1,4096}$/, fault: 'has a space or a character that is not ASCII' },
  password: { pattern: /^\P{Cc}{1,4096}$/u, fault: 'has a control character' },
} as const;

/** The first line that is not blank. Windows PowerShell writes UTF-16. */
const firstLineOf = (file: string): string | undefined =>
  orUndefined(
    () =>
      decodeText(readFileSync(file), { name: file, code: 'HELIO-6203' })
        .text.trim()
        .split(/[\r\n]/, 1)[0],
  );

/** Reads a secret from an environment variable or a file. Throws HELIO-6203 if it is missing or malformed. */
export function secret(
  from: { env?: string | undefined; file?: string | undefined },
  deps: Pick<SourceDeps, 'env'>,
  key = 'token',
  form: keyof typeof SECRET_FORMS = 'token',
): string {
  const { env, file } = from;
  const inVariable = env === undefined ? undefined : deps.env[env];
  const token = (inVariable ?? (file === undefined ? undefined : firstLineOf(file)))?.trim();
  const { pattern, fault } = SECRET_FORMS[form];
  if (token && pattern.test(token)) return token;
  if (token)
    throw new HelioError(
      'HELIO-6203',
      `The ${key} in ${inVariable === undefined ? file : `the variable ${env}`} ${fault}, or is too long.`,
      'Store only the secret there, without a label or a comment.',
    );
  // Any other text under `env` or `file` may be the secret itself, which must not reach a log.
  const isName = inVariable !== undefined || /^[A-Z_][A-Z0-9_]*$/.test(withoutSecrets(env ?? ''));
  const variable = isName ? `the variable ${env}` : 'the variable that `env` names';
  const where = [env === undefined ? [] : variable, file === undefined ? [] : withoutSecrets(file)]
    .flat()
    .join(' nor ');
  throw new HelioError(
    'HELIO-6203',
    where === '' ? 'A token is needed, and neither env nor file is given.' : `There is no ${key} in ${where}.`,
    env === undefined || isName
      ? `Set it, or name another under \`${key}\`.`
      : 'Set that variable. `env` takes its name without $, such as GRID_TOKEN, and not the secret itself.',
  );
}

/** No service publishes only values that begin later than this. */
const MAX_LEAD_MS = 24 * HOUR_MS;

/** Rejects a response that has no values, ends before the requested range, or begins long after now. */
export function checkNotStale(name: string, points: Points, fromMs: number, nowMs: number): void {
  const times = points.points.flatMap(([atMs, value]) => (Number.isNaN(value) ? [] : [atMs]));
  if (times.length === 0)
    throw new NoAnswer(
      'HELIO-6202',
      `${name}: the response is stale: it is empty, or has no valid value.`,
      'The service may be having an outage. The request is retried later.',
    );
  const first = times.reduce((a, b) => Math.min(a, b));
  const last = times.reduce((a, b) => Math.max(a, b)) + points.stepMs;
  const isEarly = first > Math.max(fromMs, nowMs) + MAX_LEAD_MS;
  if (!isEarly && last + (points.latest === undefined ? 0 : HOLD_MS) > fromMs) return;
  const fault = isEarly ? `begins at ${iso(first)}` : `is stale: it ends at ${iso(last)}`;
  throw new NoAnswer(
    'HELIO-6202',
    `${name}: the response ${fault}, but the local time is ${iso(nowMs)}.`,
    'Check the system clock. The request is retried later.',
  );
}

export function checkZone(name: string, returned: string | undefined, requested: string): void {
  if (returned === undefined || returned.toUpperCase() === requested.toUpperCase()) return;
  throw new NoAnswer(
    'HELIO-6202',
    `${name} returned data for ${returned.slice(0, 60)}, but ${requested} was requested.`,
    'Check `zone` and the base URL.',
  );
}

const gbSchema = z.object({
  data: z
    .array(
      z.object({
        from: moment,
        intensity: z.object({ forecast: z.number().nullable(), actual: z.number().nullable().optional() }),
      }),
    )
    .max(MAX_ROWS),
});

export function gbCarbonIntensityFeed({ baseUrl }: ConfigOf<'gb-carbon-intensity'>, deps: SourceDeps): Feed<Points> {
  const name = 'GB Carbon Intensity';
  const { timeoutMs = TIMEOUT_MS } = deps;
  return new Feed(
    {
      name: 'gb-carbon-intensity',
      about: baseUrl,
      // The API's maximum range per request.
      mostMs: 14 * 24 * HOUR_MS,
      async ask(fromMs, toMs) {
        const url = serviceUrl(baseUrl, `/intensity/${iso(fromMs)}/${iso(toMs)}`);
        const answer = await fetchJson(name, url, { timeoutMs, nowMs: deps.nowMs });
        checkNotStale(name, this.parse(answer), fromMs, deps.nowMs());
        return answer;
      },
      parse: (answer) => ({
        stepMs: HOUR_MS / 2,
        points: parseResponse(name, gbSchema, answer).data.map(({ from, intensity: { actual, forecast } }) => [
          Date.parse(from),
          actual ?? forecast ?? Number.NaN,
        ]),
      }),
    },
    deps,
  );
}

const emPoint = z.object({
  carbonIntensity: z.number().nullable(),
  datetime: moment,
  isEstimated: z.boolean().nullish(),
});
const emZone = z.object({ zone: z.string().optional() });
const emSchema = z
  .array(
    z.union([
      emZone.extend({ forecast: z.array(emPoint).max(MAX_ROWS) }),
      emZone.extend({ history: z.array(emPoint).max(MAX_ROWS) }),
      emZone.extend(emPoint.shape),
    ]),
  )
  .max(3);
/** `/v3/home-assistant`, the only endpoint that a free Home Assistant key may call. evcc and Home Assistant read it. */
const emFreeSchema = z.object({
  countryCode: z.string().optional(),
  data: z.object({ carbonIntensity: z.number().nullable(), datetime: moment.optional() }),
  units: z.object({ carbonIntensity: z.literal('gCO2eq/kWh') }).optional(),
});

export function electricityMapsFeed(
  { baseUrl, token, products }: ConfigOf<'electricity-maps'>,
  zone: string,
  deps: SourceDeps,
): Feed<Points> {
  const name = 'Electricity Maps';
  const { timeoutMs = TIMEOUT_MS } = deps;
  const get = (path: string, query: Readonly<Record<string, string>>): Promise<unknown> => {
    const url = serviceUrl(baseUrl, `${path}?${new URLSearchParams({ zone, ...query })}`);
    return fetchJson(name, url, { headers: { 'auth-token': secret(token, deps) }, timeoutMs, nowMs: deps.nowMs });
  };
  /** Fetches from the free tier's endpoint, and converts the response to the format of the `latest` endpoint. */
  const freeLatest = async (): Promise<unknown> => {
    const { countryCode, data } = parseResponse(name, emFreeSchema, await get('/v3/home-assistant', {}));
    const thisHour = iso(Math.floor(deps.nowMs() / HOUR_MS) * HOUR_MS);
    return { zone: countryCode, carbonIntensity: data.carbonIntensity, datetime: data.datetime ?? thisHour };
  };
  let isFreeKey = false;
  const askFor = async (product: (typeof products)[number]): Promise<unknown> => {
    if (product === 'latest' && isFreeKey) return freeLatest();
    try {
      return await get(`/v3/carbon-intensity/${product}`, { emissionFactorType: 'lifecycle' });
    } catch (error) {
      if (!(error instanceof HelioError) || error.code !== 'HELIO-6204') throw error;
      if (product !== 'latest')
        throw new NoAnswer(
          'HELIO-6204',
          error.what,
          `Check the token, and remove \`${product}\` from \`products\` if the account does not include it.`,
        );
      const answer = await freeLatest();
      isFreeKey = true;
      return answer;
    }
  };
  return new Feed(
    {
      name: 'electricity-maps',
      about: `${baseUrl} ${zone} ${products.join()}`,
      async ask(fromMs) {
        const answers: unknown[] = [];
        for (const product of products) answers.push(await askFor(product));
        checkNotStale(name, this.parse(answers), fromMs, deps.nowMs());
        return answers;
      },
      parse(answer) {
        const parts = parseResponse(name, emSchema, answer);
        for (const part of parts) checkZone(name, part.zone, zone);
        const observed = parts.flatMap((each) => ('forecast' in each ? [] : 'history' in each ? each.history : [each]));
        // The later of two values for an hour is used, so an observation replaces a forecast.
        const all = [...parts.flatMap((each) => ('forecast' in each ? each.forecast : [])), ...observed];
        const pointOf = ({ datetime, carbonIntensity }: z.output<typeof emPoint>) =>
          [Date.parse(datetime), carbonIntensity ?? Number.NaN] as const;
        const [latest] = observed
          .filter(({ carbonIntensity }) => carbonIntensity !== null)
          .map(pointOf)
          .sort(([a], [b]) => b - a);
        const estimated = all.filter(({ isEstimated }) => isEstimated === true).length;
        return {
          stepMs: HOUR_MS,
          points: all.map(pointOf),
          ...(latest === undefined ? {} : { latest }),
          ...(estimated === 0 ? {} : { remark: `${estimated} of ${all.length} hours estimated` }),
        };
      },
    },
    deps,
  );
}

const wtLogin = z.object({
  token: z.string().regex(/^[\x21-\x7e]{1,8192}$/, 'the token is not a valid HTTP header value'),
});
const wtSchema = z.object({
  data: z.array(z.object({ point_time: moment, value: z.number().nullable() })).max(MAX_ROWS),
  meta: z.object({
    region: z.string().optional(),
    signal_type: z.literal('co2_moer').optional(),
    warnings: z.array(z.unknown()).max(100).nullish(),
    units: z.literal('lbs_co2_per_mwh'),
    data_point_period_seconds: z.number().min(60).max(86_400).default(300),
  }),
});

const wtWarning = z.object({ type: z.string().optional(), message: z.string().optional() });
/** Shortened to one line, because it becomes part of the data's provenance. */
const warningOf = (warning: unknown): string => {
  const { type, message } = wtWarning.safeParse(warning).data ?? {};
  return (message ?? type ?? JSON.stringify(warning)).replaceAll(/\p{C}/gu, ' ').slice(0, 120);
};

/** The only region whose rates a free account may read. */
const WATTTIME_FREE_REGION = 'CAISO_NORTH';

/** Returns a function that requests an endpoint of WattTime, and logs in when necessary. */
function wattTimeSession(
  { baseUrl, user, token: password }: Pick<ConfigOf<'watttime'>, 'baseUrl' | 'user' | 'token'>,
  deps: SourceDeps,
): (path: string, query: Readonly<Record<string, string>>) => Promise<unknown> {
  const name = 'WattTime';
  const { timeoutMs = TIMEOUT_MS } = deps;
  const get = (path: string, authorization: string): Promise<unknown> =>
    fetchJson(name, serviceUrl(baseUrl, path), { headers: { authorization }, timeoutMs, nowMs: deps.nowMs });
  const logIn = async (): Promise<string> => {
    const pair = Buffer.from(`${user}:${secret(password, deps, 'token', 'password')}`).toString('base64');
    return parseResponse(name, wtLogin, await get('/login', `Basic ${pair}`)).token;
  };
  let token: string | undefined;
  return async (path, query) => {
    const ask = (): Promise<unknown> => get(`${path}?${new URLSearchParams(query)}`, `Bearer ${token}`);
    if (token !== undefined)
      try {
        return await ask();
      } catch (error) {
        // Tokens expire after 30 minutes.
        if (!(error instanceof HelioError) || error.code !== 'HELIO-6204') throw error;
      }
    token = await logIn();
    return ask().catch((error: unknown) => {
      const { region = WATTTIME_FREE_REGION } = query;
      if (!(error instanceof NoAnswer) || error.status !== 403 || region === WATTTIME_FREE_REGION) throw error;
      throw new NoAnswer(
        'HELIO-6204',
        `WattTime accepted the login, but the account has no access to the region ${region}.`,
        `A free account covers only ${WATTTIME_FREE_REGION}, in Northern California. Check the region's name, subscribe to it, or use another source; in California, \`kind: midas\` needs no account.`,
      );
    });
  };
}

export function wattTimeFeed(config: ConfigOf<'watttime'>, region: string, deps: SourceDeps): Feed<Points> {
  const name = 'WattTime';
  const get = wattTimeSession(config, deps);
  return new Feed(
    {
      name: 'watttime',
      about: `${config.baseUrl} ${region}`,
      // The API's forecast horizon.
      mostMs: 72 * HOUR_MS,
      stepMs: LIVE_STEP_MS,
      async ask(fromMs, toMs) {
        const hours = Math.min(72, Math.max(1, Math.ceil((toMs - deps.nowMs()) / HOUR_MS)));
        const answer = await get('/v3/forecast', { region, signal_type: 'co2_moer', horizon_hours: String(hours) });
        checkNotStale(name, this.parse(answer), fromMs, deps.nowMs());
        return answer;
      },
      parse(answer) {
        const { data, meta } = parseResponse(name, wtSchema, answer);
        checkZone(name, meta.region, region);
        return {
          stepMs: meta.data_point_period_seconds * 1000,
          points: data.map(({ point_time, value }) => [
            Date.parse(point_time),
            (value ?? Number.NaN) * G_PER_KWH_OF_LB_PER_MWH,
          ]),
          ...(meta.warnings?.length ? { remark: `warning: ${warningOf(meta.warnings[0])}` } : {}),
        };
      },
    },
    deps,
  );
}

const zoneName = z.string().regex(/^[A-Za-z0-9_-]{1,60}$/);

/** Returns a function that asks a service for its name of the zone at a position; undefined for other sources. */
export function zoneLookupOf(
  source:
    | Omit<ConfigOf<'watttime'>, 'fallback'>
    | Omit<ConfigOf<'electricity-maps'>, 'fallback'>
    | { readonly kind: 'midas' | 'gb-carbon-intensity' },
  deps: SourceDeps,
): ((position: { readonly latitudeDeg: number; readonly longitudeDeg: number }) => Promise<string>) | undefined {
  if (source.kind === 'watttime') {
    const get = wattTimeSession(source, deps);
    return async ({ latitudeDeg, longitudeDeg }) => {
      const query = { latitude: String(latitudeDeg), longitude: String(longitudeDeg), signal_type: 'co2_moer' };
      return parseResponse('WattTime', z.object({ region: zoneName }), await get('/v3/region-from-loc', query)).region;
    };
  }
  if (source.kind !== 'electricity-maps') return undefined;
  const name = 'Electricity Maps';
  const { timeoutMs = TIMEOUT_MS, nowMs } = deps;
  return async ({ latitudeDeg, longitudeDeg }) => {
    const url = serviceUrl(source.baseUrl, `/v3/carbon-intensity/latest?lat=${latitudeDeg}&lon=${longitudeDeg}`);
    const headers = { 'auth-token': secret(source.token, deps) };
    const answer = await fetchJson(name, url, { headers, timeoutMs, nowMs });
    return parseResponse(name, z.object({ zone: zoneName }), answer).zone;
  };
}
