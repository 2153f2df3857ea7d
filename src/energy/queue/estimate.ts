import { type IslandSupply, selectIslands } from '../schedule/select-islands.ts';
import { DAY_HOURS, HOUR_S, OUTLOOK_HOURS, outlookHour, SCENARIOS } from './outlook.ts';
import { BASE_G_PER_KWH, type Fit, kWhPerToken, totalUntil } from './supply.ts';

/** What a job would emit and cost by a deadline, if the planner chose its hours on the mean forecast. For quotes. */

export interface Estimate {
  readonly startsAtS: number;
  readonly endsAtS: number;
  /** The most islands at one time. */
  readonly islands: number;
  readonly costMicro: number;
  readonly energyWh: number;
  readonly gCO2e: number;
}

export interface EstimatedJob {
  readonly tokens: number;
  /** The islands that train at no loss of efficiency, and the most that may train. */
  readonly minIslands: number;
  readonly maxIslands: number;
  /** Until then, other jobs have the machines. */
  readonly fromS: number;
}

/** An island in one hour of an outlook. */
interface Option {
  readonly fit: Fit;
  readonly gPerKWh: number;
  readonly chance: number;
}

export function meanRate({ machine: { outlook } }: Fit, hour: number): number {
  if (hour === 0) return outlook.nowGPerKWh;
  return outlook.gPerKWh.subarray(hour * SCENARIOS, (hour + 1) * SCENARIOS).reduce((a, b) => a + b) / SCENARIOS;
}

/** Among equal hours, the earliest wins. A billionth per hour outweighs rounding errors. */
const HASTE = 1e-9;

/** @returns undefined if the job cannot end by the deadline */
export function estimateBy(fits: readonly Fit[], job: EstimatedJob, deadlineS: number, nowS: number) {
  const price = ({ fit, gPerKWh }: Option): number => (gPerKWh + BASE_G_PER_KWH) * kWhPerToken(fit);
  const speed = ({ fit, chance }: Option): number => fit.tokensPerS * chance;
  const planWith = (islands: number, order: (a: Option, b: Option) => number): Estimate | undefined =>
    plan(optionsOf(fits, islands, order), job, deadlineS, nowS);
  for (let islands = job.minIslands; islands <= job.maxIslands; islands++) {
    const found = planWith(islands, (a, b) => price(a) - price(b)) ?? planWith(islands, (a, b) => speed(b) - speed(a));
    if (found !== undefined) return found;
  }
  return undefined;
}

/** [OUTLOOK_HOURS][at most `islands`]: each hour's first open islands. */
const optionsOf = (fits: readonly Fit[], islands: number, order: (a: Option, b: Option) => number): Option[][] =>
  Array.from({ length: OUTLOOK_HOURS }, (_, hour) =>
    fits
      .map((fit) => ({ fit, gPerKWh: meanRate(fit, hour), chance: fit.chances?.[hour] ?? 1 }))
      .filter(({ chance }) => chance > 0)
      .sort(order)
      .flatMap((option) => new Array<Option>(Math.min(islands, option.fit.machine.islands)).fill(option))
      .slice(0, islands),
  );

/** The planner's supplies have a fixed efficiency, so each is one rank among an hour's islands, counted in tokens. */
function plan(options: Option[][], job: EstimatedJob, deadlineS: number, nowS: number): Estimate | undefined {
  const firstS = nowS - (nowS % HOUR_S);
  const hours = Array.from({ length: Math.ceil((deadlineS - firstS) / HOUR_S) }, (_, hour) => {
    const fromS = Math.max(job.fromS, firstS + hour * HOUR_S);
    const seconds = Math.max(0, Math.min(deadlineS, firstS + (hour + 1) * HOUR_S) - fromS);
    return { fromS, seconds, options: options[outlookHour(hour)]! };
  });
  const supplies = Array.from({ length: Math.max(...options.map(({ length }) => length)) }, (_, rank): IslandSupply => {
    const tokens = hours.map(({ seconds, options: { [rank]: at } }) =>
      at ? seconds * at.chance * at.fit.tokensPerS : 0,
    );
    const perKWh = hours.map(({ options: { [rank]: at } }, hour) =>
      at ? (at.gPerKWh + BASE_G_PER_KWH) * kWhPerToken(at.fit) * (1 + HASTE * hour) : 0,
    );
    const none = tokens.map(() => 0);
    return { sunWh: none, idleWh: none, gridWh: tokens, fullWh: tokens, perKWh, tokensPerWh: 1 };
  });
  // Without a critical batch size, further islands train only in as many hours as the deadline needs.
  const goal = { dueTokens: job.tokens, maxTokens: job.tokens, criticalIslands: 0, minIslands: job.minIslands };
  const selected = selectIslands(supplies, { ...goal, basePerKWh: Number.MIN_VALUE });
  if (selected === undefined) return undefined;
  const total = { startsAtS: Number.POSITIVE_INFINITY, endsAtS: 0, islands: 0, costMicro: 0, energyWh: 0, gCO2e: 0 };
  for (const [rank, { gridWh: byHour }] of selected.entries())
    for (const [hour, tokens] of byHour.entries()) {
      if (tokens === 0) continue;
      const { fromS, options: open } = hours[hour]!;
      const { fit, gPerKWh, chance } = open[rank]!;
      total.startsAtS = Math.min(total.startsAtS, fromS);
      total.endsAtS = Math.max(total.endsAtS, fromS + tokens / (chance * fit.tokensPerS));
      total.islands = Math.max(total.islands, rank + 1);
      total.costMicro += tokens * fit.microPerToken;
      total.energyWh += 1000 * tokens * kWhPerToken(fit);
      total.gCO2e += tokens * kWhPerToken(fit) * gPerKWh;
    }
  return { ...total, costMicro: Math.ceil(total.costMicro) };
}

/** The baseline: one machine with the fleet's mean speed, power and rate, which starts now and never pauses. */
export function oneMachine(fits: readonly Fit[], tokens: number, nowS: number): { seconds: number; gCO2e: number } {
  const mean = (of: (fit: Fit) => number): number => fits.reduce((sum, fit) => sum + of(fit), 0) / fits.length;
  const seconds = tokens / mean(({ tokensPerS }) => tokensPerS);
  const rates = Array.from({ length: OUTLOOK_HOURS }, (_, hour) => mean((fit) => meanRate(fit, hour)));
  const spanS = Math.max(1, Math.min(seconds, 90 * DAY_HOURS * HOUR_S));
  return { seconds, gCO2e: (tokens * mean(kWhPerToken) * totalUntil(rates, nowS, nowS + spanS)) / spanS };
}
