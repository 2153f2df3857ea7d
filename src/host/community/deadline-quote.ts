import type { JobQuote } from '../../api/schemas/community.ts';
import { MAX_DEADLINE_S } from '../../api/schemas/community.ts';
import { networkEnergy, SUSTAINABLE_WEB_DESIGN } from '../../energy/accounting/index.ts';
import { HOUR_S, meanRate, OUTLOOK_HOURS } from '../../energy/queue/outlook.ts';
import { TUNING } from '../../energy/queue/place-jobs.ts';
import { integrateHourlyRate, kWhPerToken } from '../../energy/queue/supply.ts';
import { WORLD_AVERAGE_G_PER_KWH } from '../../util/carbon.ts';
import type { Placeable } from '../new-run/placeable.ts';
import type { OfferFit } from './fleet.ts';
import type { Forecast } from './forecast.ts';
import { locationBasedRate, type WaitingBasis } from './offer-signal.ts';
import type { Prospect } from './prospect.ts';

/** A quote's emissions, all by one method: for the job itself, for several deadlines, and for one machine at once. Pure. */

/** The deadlines, as multiples of one machine's time, and at least so many hours away. */
const DEADLINES = [
  { times: 2, minHours: 6 },
  { times: 4, minHours: 24 },
  { times: 7, minHours: 72 },
] as const;
/** A client counts its deadline from before the upload, so it differs a little from the same duration counted here. */
const SAME_DEADLINE_S = HOUR_S / 2;
/** Traffic per hour of training, in hand-overs: three rounds with backups are 1.45, and a job moves every three hours. */
const TRANSFERS_PER_HOUR = 1.8;

/** The baseline: a machine that starts now, and never pauses. */
function oneMachineG(fit: OfferFit, tokens: number, isMarginal: boolean, nowS: number): number {
  const { outlook, offer } = fit.machine;
  const rates = Array.from({ length: OUTLOOK_HOURS }, (_, hour) =>
    isMarginal ? meanRate(outlook, hour) : locationBasedRate(offer, (Math.floor(nowS / HOUR_S) + hour) * HOUR_S),
  );
  const spanS = Math.max(1, Math.min(tokens / fit.tokensPerS, MAX_DEADLINE_S));
  return (tokens * kWhPerToken(fit) * integrateHourlyRate(rates, nowS, nowS + spanS)) / spanS;
}

/** A job's report counts its traffic at the same assumed intensity. */
function withTraffic(plan: Forecast | undefined, networkWh: number): Forecast | undefined {
  const g = (networkWh / 1000) * WORLD_AVERAGE_G_PER_KWH;
  return (
    plan && {
      ...plan,
      energyWh: plan.energyWh + networkWh,
      gCO2e: plan.gCO2e + g,
      attributionalG: plan.attributionalG + g,
    }
  );
}

type Figures = Pick<JobQuote, 'gCO2e' | 'emissionsMethod' | 'locationBasedGCO2e' | 'emissions'>;

/**
 * @param placeable undefined if the job is not scheduled by emissions
 * @returns the forecast for the job's own deadline, and the figures. They have no table if waiting cannot help.
 *   `isShort` is set if the scheduler would not let so little work wait.
 */
export function quoteEmissions(
  { fits, forecast: soonest, by }: Prospect,
  tokens: number,
  waitsFor: WaitingBasis,
  placeable: Placeable | undefined,
  deadlineS: number | undefined,
  nowS: number,
): { readonly forecast: Forecast | undefined; readonly figures: Figures; readonly isShort?: boolean } {
  // The machine that the job would get without a deadline, so that the table shows only what a deadline changes.
  const first = soonest?.first ?? fits[0];
  if (first === undefined) return { forecast: undefined, figures: { gCO2e: null } };
  const aloneS = tokens / first.tokensPerS;
  const isShort = aloneS <= TUNING.minStayS;
  const hasTable = placeable?.handsOver === true && !isShort && waitsFor !== 'none';
  const transfers = hasTable ? 1 + aloneS * (TRANSFERS_PER_HOUR / HOUR_S) : 0;
  const networkWh = networkEnergy(transfers * (placeable?.handOverBytes ?? 0), SUSTAINABLE_WEB_DESIGN).wh;
  const usual = (hasTable ? DEADLINES : []).map(({ times, minHours }) =>
    Math.ceil(nowS + Math.min(MAX_DEADLINE_S, Math.max(times * aloneS, minHours * HOUR_S))),
  );
  const own = deadlineS === undefined || placeable === undefined ? [] : [deadlineS];
  const others = usual.filter((byS) => own.every((ownS) => Math.abs(byS - ownS) > SAME_DEADLINE_S));
  const rows = [...new Set([...others, ...own])]
    .sort((a, b) => a - b)
    .flatMap((byS) => {
      const plan = withTraffic(by(byS), networkWh);
      return plan === undefined ? [] : [{ byS, plan }];
    });
  const forecast = rows.find(({ byS }) => byS === deadlineS)?.plan ?? soonest;
  const isMarginal =
    first.machine.isMarginal && [forecast, ...rows.map(({ plan }) => plan)].every((plan) => plan?.isMarginal !== false);
  const gramsOf = (plan: Forecast): number => (isMarginal ? plan.gCO2e : plan.attributionalG);
  return {
    forecast,
    isShort,
    figures: {
      gCO2e: forecast === undefined ? null : gramsOf(forecast),
      emissionsMethod: isMarginal ? 'marginal' : 'location-based',
      locationBasedGCO2e: forecast?.attributionalG,
      ...(hasTable && {
        emissions: {
          signal: isMarginal ? 'marginal' : 'average',
          oneMachineGCO2e: oneMachineG(first, tokens, isMarginal, nowS),
          byDeadline: rows.map(({ byS, plan }) => ({ deadlineS: byS, islands: plan.islands, gCO2e: gramsOf(plan) })),
        },
      }),
    },
  };
}
