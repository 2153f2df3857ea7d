/**
 * Client for MIDAS 2.0, the California Energy Commission's public API. It serves the marginal emissions rate of the
 * Self-Generation Incentive Program (SGIP) without an account: github.com/california-energy-commission/MIDAS, appendix F.
 */
import { z } from 'zod';
import { HelioError } from '../../util/errors.ts';
import type { MidasRegion } from '../grid/regions.ts';
import { Feed, type SourceDeps } from './feed.ts';
import { fetchJson, NoAnswer, serviceUrl } from './fetch-json.ts';
import { INTENSITY, type Points } from './points.ts';
import { checkNotStale, checkZone, LIVE_STEP_MS, MAX_ROWS, parseResponse, TIMEOUT_MS } from './services.ts';

const NAME = 'MIDAS';
const MIDAS_URL = 'https://midasapi.energy.ca.gov';
/** A gap of up to this many steps takes the value before it. Longer gaps stay unknown. */
const MAX_HELD_STEPS = 3;

const responseSchema = z.object({
  RateID: z.string(),
  ValueInformation: z
    .array(
      z.object({
        // In UTC, although the 72-hour window begins at midnight Pacific time.
        DateStart: z.iso.date(),
        TimeStart: z.iso.time(),
        // Version 1 used kg/kWh and Pacific time, so another unit is refused rather than converted.
        Unit: z.literal('g/kWh CO2'),
        Value: z.number().nullable(),
      }),
    )
    .max(MAX_ROWS),
});

function pointsOf(rows: z.output<typeof responseSchema>['ValueInformation']): Points {
  // MIDAS marks an empty slot with -99999 in some of its formats.
  const known = rows
    .flatMap(({ DateStart, TimeStart, Value }) =>
      Value === null || Value < INTENSITY.least || Value > INTENSITY.most
        ? []
        : [[Date.parse(`${DateStart}T${TimeStart}Z`), Value] as const],
    )
    .sort(([a], [b]) => a - b);
  const held: [number, number][] = [];
  let missing = 0;
  for (const [i, [atMs, value]] of known.entries()) {
    const gap = Math.max(0, Math.round(((known[i + 1]?.[0] ?? atMs) - atMs) / LIVE_STEP_MS) - 1);
    missing += gap;
    if (gap <= MAX_HELD_STEPS) for (let step = 1; step <= gap; step++) held.push([atMs + step * LIVE_STEP_MS, value]);
  }
  return {
    stepMs: LIVE_STEP_MS,
    points: [...known, ...held],
    ...(missing > 0 && { remark: `${missing} five-minute values missing, ${held.length} of them filled` }),
  };
}

export function midasFeed(baseUrl: string | undefined, region: MidasRegion, deps: SourceDeps): Feed<Points> {
  const base = baseUrl ?? (deps.env.HELIOTROPE_MIDAS_URL || MIDAS_URL);
  if (!/^https?:\/\/[^@?#]+$/.test(base) || !URL.canParse(base))
    throw new HelioError(
      'HELIO-6203',
      'HELIOTROPE_MIDAS_URL is not an HTTP or HTTPS URL without a user or query.',
      `Unset it to use ${MIDAS_URL}.`,
    );
  const rateId = `USCA-SGIP-MOER-${region}`;
  const { timeoutMs = TIMEOUT_MS, nowMs } = deps;
  return new Feed(
    {
      name: 'midas',
      about: `${base} ${rateId}`,
      stepMs: LIVE_STEP_MS,
      async ask() {
        const url = serviceUrl(base, `/api/valuedata?ID=${rateId}&QueryType=realtime`);
        const answer = await fetchJson(NAME, url, { timeoutMs, nowMs }).catch((error: unknown) => {
          // The documentation gives 400, 404 and 410 for an unknown or retired rate.
          if (!(error instanceof NoAnswer) || ![400, 404, 410].includes(error.status ?? 0)) throw error;
          throw new NoAnswer(
            'HELIO-6202',
            `${NAME} at ${url.host} does not know the rate ${rateId} (HTTP ${error.status}).`,
            'Check the base URL and `region`. If both are right, MIDAS has renamed the rate: update Heliotrope.',
          );
        });
        checkNotStale(NAME, this.parse(answer), nowMs(), nowMs());
        return answer;
      },
      parse(answer) {
        const { RateID, ValueInformation } = parseResponse(NAME, responseSchema, answer);
        checkZone(NAME, RateID, rateId);
        return pointsOf(ValueInformation);
      },
    },
    deps,
  );
}
