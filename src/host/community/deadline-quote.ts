import type { JobQuote } from '../../api-schemas/community.ts';
import { MAX_DEADLINE_S } from '../../api-schemas/community.ts';
import { networkEnergy, SUSTAINABLE_WEB_DESIGN } from '../../energy/accounting/index.ts';
import { type Estimate, estimateBy, oneMachine } from '../../energy/queue/estimate.ts';
import { HOUR_S } from '../../energy/queue/outlook.ts';
import { TUNING } from '../../energy/queue/place-jobs.ts';
import type { Placeable } from '../new-run/placeable.ts';
import type { OfferFit } from './fleet.ts';
import type { Forecast } from './forecast.ts';

/** What waiting buys: a job's emissions for several deadlines, against one machine that starts at once. Pure. */

/** The deadlines, as multiples of one machine's time, and at least so many hours away. */
const DEADLINES = [
  { times: 2, minHours: 6 },
  { times: 4, minHours: 24 },
  { times: 7, minHours: 72 },
] as const;
/** Traffic per hour of training, in hand-overs: three rounds with backups are 1.45, and a job moves every three hours. */
const TRANSFERS_PER_HOUR = 1.8;

interface Work {
  readonly tokens: number;
  readonly placeable: Placeable;
  /** The trials of a sweep that run at the same time; otherwise 1. */
  readonly parallel: number;
  /** When the jobs ahead have ended. */
  readonly fromS: number;
  /** The job if it does not wait. */
  readonly soonest: Forecast | undefined;
}

/** @returns the table, and the estimate for the job's own deadline unless it is too short to wait for anything */
export function quoteByDeadline(
  fits: readonly OfferFit[],
  { tokens, placeable, parallel, fromS, soonest }: Work,
  deadlineS: number | undefined,
  nowS: number,
): { readonly emissions: JobQuote['emissions']; readonly estimate: Estimate | undefined } {
  if (fits.length === 0 || !placeable.handsOver) return { emissions: undefined, estimate: undefined };
  // The machine that the job would get without a deadline, so that the table shows only what a deadline changes.
  const baseline = oneMachine([soonest?.first ?? fits[0]!], tokens, nowS);
  if (baseline.seconds <= TUNING.minStayS) return { emissions: undefined, estimate: undefined };
  const job = { tokens, fromS, minIslands: parallel, maxIslands: parallel * placeable.maxIslands };
  const transfers = 1 + baseline.seconds * (TRANSFERS_PER_HOUR / HOUR_S);
  const networkWh = networkEnergy(transfers * placeable.handOverBytes, SUSTAINABLE_WEB_DESIGN).wh;
  const estimateFor = (byS: number): Estimate | undefined => {
    const withReserve = estimateBy(fits, job, byS - TUNING.reserveS, nowS);
    const plan = withReserve?.islands === parallel ? withReserve : (estimateBy(fits, job, byS, nowS) ?? withReserve);
    return (
      plan && { ...plan, energyWh: plan.energyWh + networkWh, gCO2e: plan.gCO2e * (1 + networkWh / plan.energyWh) }
    );
  };
  const usual = DEADLINES.map(({ times, minHours }) =>
    Math.ceil(nowS + Math.min(MAX_DEADLINE_S, Math.max(times * baseline.seconds, minHours * HOUR_S))),
  );
  const deadlines = [...new Set([...usual, ...(deadlineS === undefined ? [] : [deadlineS])])].sort((a, b) => a - b);
  const estimates = new Map(deadlines.map((byS) => [byS, estimateFor(byS)]));
  return {
    estimate: deadlineS === undefined ? undefined : estimates.get(deadlineS),
    emissions: {
      signal: fits.every(({ machine }) => machine.isMarginal) ? 'marginal' : 'average',
      oneMachineGCO2e: baseline.gCO2e,
      byDeadline: [...estimates].flatMap(([byS, each]) =>
        each === undefined ? [] : [{ deadlineS: byS, islands: each.islands, gCO2e: each.gCO2e }],
      ),
    },
  };
}
