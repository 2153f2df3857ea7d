import { type GridPlan, type IslandForecast, MAX_FORECAST_HOURS } from '../../exchange/protocol/forecast.ts';
import { LIFECYCLE_G_PER_KWH } from '../accounting/index.ts';
import { HOUR_MS, seriesOf } from '../series.ts';
import { planGreedy } from './greedy.ts';
import { type IslandSupply, type SelectionGoal, selectIslands } from './select-islands.ts';
import type { Conflict, PlanIsland } from './types.ts';

export interface RunGoal {
  readonly tokensLeft: number;
  readonly deadlineMs: number;
  readonly objective: 'carbon' | 'cost';
  /** Which quantile of the solar forecast to plan with: pessimistic, median or optimistic. */
  readonly trust: 'low' | 'mid' | 'high';
  /** If given, the plan also limits how many islands train at once, on solar power too. */
  readonly returns?: Pick<SelectionGoal, 'criticalIslands' | 'minIslands'> | undefined;
}

export interface IslandEnergyOutlook {
  readonly island: string;
  readonly forecast: IslandForecast;
  /** Measured efficiency, or the island's claim as far as trusted. If null, the other islands' mean is used. */
  readonly tokensPerWh: number | null;
}

export interface IslandBudget {
  readonly island: string;
  /** Wh per hour from the plan's start: the planned solar and grid energy. */
  readonly sunWh: readonly number[];
  readonly gridWh: readonly number[];
  /** Hours in which the island must not train at all. If absent, it may always use solar energy. */
  readonly standby?: readonly boolean[];
}

/** A run's energy schedule. If `rule` is set, scheduling failed and each island follows only its owner's policy. */
export interface RunPlan {
  readonly startMs: number;
  readonly rule: Conflict | 'no-forecast' | 'refused' | null;
  readonly message: string;
  readonly islands: readonly IslandBudget[];
  /** Tokens expected from solar energy alone. */
  readonly sunTokens: number;
  /** Tokens planned on grid energy, and their emissions (g) or cost. */
  readonly gridTokens: number;
  readonly gridTotal: number;
  /** Jain's fairness index of planned ÷ available energy per island; NaN if nothing is planned. */
  readonly balance: number;
}

/**
 * Schedules each island's grid use so that the remaining tokens are trained by the deadline at minimum carbon or cost
 * (FedZero, Wiesner et al. 2024, section 4). Solar energy is free and is counted first. The rest goes to the cleanest
 * or cheapest hours across all islands. With `goal.returns`, {@link selectIslands} chooses solar and grid hours alike.
 *
 * An island with unknown efficiency gets the mean of the others. An hour with unknown intensity or price gets the worst
 * known value, so it is scheduled last.
 */
export function planRun(goal: RunGoal, expected: readonly IslandEnergyOutlook[], nowMs: number): RunPlan {
  const startMs = Math.floor(nowMs / HOUR_MS) * HOUR_MS;
  const none = (rule: RunPlan['rule'], message: string, islands: readonly IslandBudget[] = [], sunTokens = 0) => ({
    startMs,
    rule,
    message,
    islands,
    sunTokens,
    gridTokens: 0,
    gridTotal: 0,
    balance: Number.NaN,
  });
  const speed = meanTokensPerWh(expected);
  if (speed === undefined)
    return none(
      'no-forecast',
      'No island has reported an energy forecast and its throughput; each island follows its own policy.',
    );
  if (goal.deadlineMs <= nowMs) return none('deadline', 'The deadline has passed; each island follows its own policy.');
  const hours = Math.ceil((goal.deadlineMs - startMs) / HOUR_MS);
  // The first and last hours are partial.
  const share = (hour: number): number => {
    const fromMs = Math.max(nowMs, startMs + hour * HOUR_MS);
    return Math.max(0, Math.min(goal.deadlineMs, startMs + (hour + 1) * HOUR_MS) - fromMs) / HOUR_MS;
  };
  const forecasts = expected.map(({ forecast }) => hourly(forecast, startMs, hours, goal));
  const length = Math.max(0, ...forecasts.map(({ sunW }) => sunW.length));
  let worst = 1;
  for (const { price } of forecasts) for (const each of price) if (each > worst) worst = each;
  const sunWh = forecasts.map(({ sunW }) => sunW.map((w, hour) => w * share(hour)));
  const tokensOf = (i: number): number => expected[i]!.tokensPerWh ?? speed;
  const sunTokens = sunWh.reduce((sum, its, i) => sum + tokensOf(i) * its.reduce((a, b) => a + b, 0), 0);
  const budgets = (gridWh: (i: number) => readonly number[]): readonly IslandBudget[] =>
    expected.map(({ island }, i) => ({ island, sunWh: sunWh[i]!, gridWh: gridWh(i) }));
  const noGrid = forecasts.map(({ gridW }) => gridW.map(() => 0));
  // If the forecasts end before the run's deadline, plan only a proportional share of its tokens.
  const aheadMs = Math.min(goal.deadlineMs, startMs + length * HOUR_MS) - nowMs;
  const due = aheadMs > 0 ? goal.tokensLeft * Math.min(1, aheadMs / (goal.deadlineMs - nowMs)) : goal.tokensLeft;
  if (goal.returns !== undefined) {
    const supplies = forecasts.map(({ gridW, price }, i): IslandSupply => {
      const { mostW, idleW = 0 } = expected[i]!.forecast;
      return {
        sunWh: sunWh[i]!,
        gridWh: gridW.map((w, hour) => w * share(hour)),
        fullWh: gridW.map((_, hour) => mostW * share(hour)),
        idleWh: gridW.map((_, hour) => Math.min(idleW, mostW) * share(hour)),
        perKWh: price.map((each) => (Number.isNaN(each) ? worst : each)),
        tokensPerWh: tokensOf(i),
      };
    });
    const plan = selectivePlan({ ...goal, ...goal.returns }, due, expected, supplies);
    // Otherwise the code below names the constraint that makes the deadline infeasible.
    if (plan !== undefined) return { startMs, ...plan };
  }
  const missing = due - sunTokens;
  if (missing <= 0)
    return {
      ...none(
        null,
        'Solar power is expected to be enough; no grid power is planned.',
        budgets((i) => noGrid[i]!),
        sunTokens,
      ),
      balance: balanceOf(sunWh, noGrid, forecasts),
    };
  const islands = expected.map(({ island, forecast }, i): PlanIsland => {
    const { gridW, price } = forecasts[i]!;
    const padded = (values: readonly number[], other: number): Float64Array =>
      Float64Array.from({ length }, (_, hour) => values[hour] ?? other);
    const available = seriesOf(
      startMs,
      HOUR_MS,
      padded(
        gridW.map((w, hour) => w * share(hour)),
        Number.NaN,
      ),
      {
        quality: 'assumed',
        method: 'reported by the island',
      },
    );
    const perKWh = padded(
      price.map((each) => (Number.isNaN(each) ? worst : each)),
      worst,
    );
    return {
      name: island,
      availableW: { low: available, mid: available, high: available },
      tokensPerWh: tokensOf(i),
      minW: 0,
      maxW: forecast.mostW,
      // Separate fields, because prices may be negative and intensities may not.
      intensityGPerKWh: goal.objective === 'carbon' ? perKWh : new Float64Array(length),
      pricePerKWh: goal.objective === 'cost' ? perKWh : new Float64Array(length),
    };
  });
  const job = { tokens: missing, deadlineMs: startMs + length * HOUR_MS, objective: goal.objective };
  const plan = planGreedy(islands, job);
  if (plan.kind !== 'plan') {
    const rule = plan.kind === 'infeasible' ? plan.rule : 'refused';
    return none(
      rule,
      `${plan.message} Each island follows its own policy.`,
      budgets((i) => forecasts[i]!.gridW.map((w, hour) => w * share(hour))),
      sunTokens,
    );
  }
  const gridWh = plan.energyWh.map((its, i) => [...its.subarray(0, forecasts[i]!.gridW.length)]);
  return {
    startMs,
    rule: null,
    message: `${Math.round((100 * sunTokens) / due)} % of the tokens of the next ${Math.round(aheadMs / HOUR_MS)} h on solar power, the rest in the ${goal.objective === 'carbon' ? 'cleanest' : 'cheapest'} hours of the grid.`,
    islands: budgets((i) => gridWh[i]!),
    sunTokens,
    gridTokens: plan.tokens,
    gridTotal: plan.total,
    balance: balanceOf(sunWh, gridWh, forecasts),
  };
}

/** Under the cost objective, solar energy is valued at this share of the median grid price. */
const BASE_PRICE_SHARE = 0.1;

/** A plan that trains only on the islands worth their energy; undefined if the due tokens cannot be trained. */
function selectivePlan(
  { objective, tokensLeft, criticalIslands, minIslands }: RunGoal & NonNullable<RunGoal['returns']>,
  dueTokens: number,
  expected: readonly IslandEnergyOutlook[],
  supplies: readonly IslandSupply[],
): Omit<RunPlan, 'startMs'> | undefined {
  const basePerKWh =
    objective === 'carbon' ? LIFECYCLE_G_PER_KWH['solar-rooftop'] : BASE_PRICE_SHARE * medianPrice(supplies);
  const goal = { dueTokens, maxTokens: tokensLeft, criticalIslands, minIslands, basePerKWh };
  const selected = selectIslands(supplies, goal);
  if (selected === undefined) return undefined;
  let [sunTokens, gridTokens, gridTotal] = [0, 0, 0];
  const islands = selected.map(({ sunWh, gridWh }, i): IslandBudget => {
    const { tokensPerWh, perKWh } = supplies[i]!;
    sunTokens += sum(sunWh) * tokensPerWh;
    gridTokens += sum(gridWh) * tokensPerWh;
    gridTotal += sum(gridWh.map((wh, hour) => (wh * perKWh[hour]!) / 1000));
    return { island: expected[i]!.island, sunWh, gridWh, standby: sunWh.map((wh, hour) => wh + gridWh[hour]! === 0) };
  });
  const training = islands.filter(({ standby }) => standby![0] === false).length;
  const solar = Math.round((100 * sunTokens) / Math.max(1, sunTokens + gridTokens));
  return {
    rule: null,
    message: `${training} of ${islands.length} islands train in this hour, chosen for the lowest ${objective === 'carbon' ? 'emissions' : 'cost'} per unit of progress; ${solar} % of the planned tokens are on solar power.`,
    islands,
    sunTokens,
    gridTokens,
    gridTotal,
    balance: participationBalance(
      selected.map(({ sunWh, gridWh }, i) => ({
        usedWh: sum(sunWh) + sum(gridWh),
        availableWh: sum(supplies[i]!.sunWh) + sum(supplies[i]!.gridWh),
      })),
    ),
  };
}

/** The lower median of the positive prices; 1 if there are none. */
function medianPrice(supplies: readonly IslandSupply[]): number {
  const prices = Float64Array.from(supplies.flatMap(({ perKWh }) => perKWh.filter((price) => price > 0))).sort();
  return prices[Math.floor((prices.length - 1) / 2)] ?? 1;
}

const sum = (values: readonly number[]): number => values.reduce((a, b) => a + b, 0);

/** The part of a plan that is sent to an island; null if only its owner's policy applies. */
export function gridPlanOf(
  { rule, startMs }: RunPlan,
  budget: IslandBudget,
  objective: RunGoal['objective'],
): GridPlan | null {
  if (rule !== null || budget.gridWh.length === 0) return null;
  const standby = budget.standby === undefined ? {} : { standby: [...budget.standby] };
  return { startS: startMs / 1000, gridWh: [...budget.gridWh], objective, ...standby };
}

interface Hourly {
  readonly sunW: readonly number[];
  readonly gridW: readonly number[];
  /** Emissions (g) or price per kWh; NaN if unknown. */
  readonly price: readonly number[];
}

/** An island's forecast from the plan's start until the deadline or its own end, capped at the machine's power. */
function hourly(
  { startS, sunW, gridW, intensityGPerKWh, pricePerKWh, unclampedPricePerKWh, mostW }: IslandForecast,
  startMs: number,
  hours: number,
  goal: RunGoal,
): Hourly {
  const first = (startMs - 1000 * startS) / HOUR_MS;
  // The island's clock is too far off to align its forecast.
  if (Math.abs(first) > MAX_FORECAST_HOURS) return { sunW: [], gridW: [], price: [] };
  const from = (values: readonly (number | null)[], before: number): readonly number[] =>
    Array.from(
      { length: Math.max(0, Math.min(hours, values.length - first)) },
      (_, hour) => values[first + hour] ?? before,
    );
  const sun = from(sunW[goal.trust], 0).map((w) => Math.min(w, mostW));
  return {
    sunW: sun,
    gridW: from(gridW, 0).map((w, hour) => Math.min(w, mostW - sun[hour]!)),
    price: from(goal.objective === 'carbon' ? intensityGPerKWh : (unclampedPricePerKWh ?? pricePerKWh), Number.NaN),
  };
}

/** Mean tokens per Wh of the islands that report it; undefined if none does. */
function meanTokensPerWh(expected: readonly IslandEnergyOutlook[]): number | undefined {
  const known = expected.flatMap(({ tokensPerWh }) => tokensPerWh ?? []);
  return known.length === 0 ? undefined : known.reduce((a, b) => a + b, 0) / known.length;
}

const balanceOf = (
  sunWh: readonly (readonly number[])[],
  gridWh: readonly (readonly number[])[],
  forecasts: readonly Hourly[],
): number => {
  return participationBalance(
    forecasts.map(({ gridW }, i) => ({
      usedWh: sum(sunWh[i]!) + sum(gridWh[i]!),
      availableWh: sum(sunWh[i]!) + sum(gridW),
    })),
  );
};

/**
 * Jain's fairness index (Jain, Chiu, Hawe 1984) of used ÷ available energy: 1 if all owners contribute the same share,
 * 1/n if only one contributes. Owners without available energy are ignored; NaN if none remain.
 */
export function participationBalance(
  owners: readonly { readonly usedWh: number; readonly availableWh: number }[],
): number {
  let count = 0;
  let sum = 0;
  let squares = 0;
  for (const { usedWh, availableWh } of owners) {
    if (!(availableWh > 0)) continue;
    const share = usedWh / availableWh;
    count++;
    sum += share;
    squares += share * share;
  }
  return squares > 0 ? (sum * sum) / (count * squares) : Number.NaN;
}
