import type { JobQuote } from '../../api-schemas/community.ts';
import { MAX_DEADLINE_S } from '../../api-schemas/community.ts';
import { networkEnergy, SUSTAINABLE_WEB_DESIGN } from '../../energy/accounting/index.ts';
import { HOUR_S, meanRate, OUTLOOK_HOURS } from '../../energy/queue/outlook.ts';
import { TUNING } from '../../energy/queue/place-jobs.ts';
import { kWhPerToken, totalUntil } from '../../energy/queue/supply.ts';
import type { Placeable } from '../new-run/placeable.ts';
import type { OfferFit } from './fleet.ts';
import type { Forecast } from './forecast.ts';
import type { Prospect } from './job-placer.ts';

/** What waiting buys: a job's emissions for several deadlines, against one machine that starts at once. Pure. */

/** The deadlines, as multiples of one machine's time, and at least so many hours away. */
const DEADLINES = [
  { times: 2, minHours: 6 },
  { times: 4, minHours: 24 },
  { times: 7, minHours: 72 },
] as const;
/** Traffic per hour of training, in hand-overs: three rounds with backups are 1.45, and a job moves every three hours. */
const TRANSFERS_PER_HOUR = 1.8;

/** The baseline: a machine that starts now, and never pauses. */
function oneMachine(fit: OfferFit, tokens: number, nowS: number): { seconds: number; gCO2e: number } {
  const seconds = tokens / fit.tokensPerS;
  const rates = Array.from({ length: OUTLOOK_HOURS }, (_, hour) => meanRate(fit.machine.outlook, hour));
  const spanS = Math.max(1, Math.min(seconds, MAX_DEADLINE_S));
  return { seconds, gCO2e: (tokens * kWhPerToken(fit) * totalUntil(rates, nowS, nowS + spanS)) / spanS };
}

/** @returns the table, unless the job is too short to wait for anything, and the forecast for the job's own deadline */
export function quoteByDeadline(
  { fits, forecast: soonest, by }: Prospect,
  tokens: number,
  placeable: Placeable,
  deadlineS: number | undefined,
  nowS: number,
): { readonly emissions?: JobQuote['emissions']; readonly forecast?: Forecast | undefined } {
  if (fits.length === 0) return {};
  // The machine that the job would get without a deadline, so that the table shows only what a deadline changes.
  const baseline = oneMachine(soonest?.first ?? fits[0]!, tokens, nowS);
  if (!placeable.handsOver || baseline.seconds <= TUNING.minStayS)
    return { forecast: deadlineS === undefined ? undefined : by(deadlineS) };
  const transfers = 1 + baseline.seconds * (TRANSFERS_PER_HOUR / HOUR_S);
  const networkWh = networkEnergy(transfers * placeable.handOverBytes, SUSTAINABLE_WEB_DESIGN).wh;
  const withTraffic = (plan: Forecast | undefined): Forecast | undefined =>
    plan && { ...plan, energyWh: plan.energyWh + networkWh, gCO2e: plan.gCO2e * (1 + networkWh / plan.energyWh) };
  const usual = DEADLINES.map(({ times, minHours }) =>
    Math.ceil(nowS + Math.min(MAX_DEADLINE_S, Math.max(times * baseline.seconds, minHours * HOUR_S))),
  );
  const deadlines = [...new Set([...usual, ...(deadlineS === undefined ? [] : [deadlineS])])].sort((a, b) => a - b);
  const forecasts = new Map(deadlines.map((byS) => [byS, withTraffic(by(byS))]));
  return {
    forecast: deadlineS === undefined ? undefined : forecasts.get(deadlineS),
    emissions: {
      signal: fits.every(({ machine }) => machine.isMarginal) ? 'marginal' : 'average',
      oneMachineGCO2e: baseline.gCO2e,
      byDeadline: [...forecasts].flatMap(([byS, each]) =>
        each === undefined ? [] : [{ deadlineS: byS, islands: each.islands, gCO2e: each.gCO2e }],
      ),
    },
  };
}
