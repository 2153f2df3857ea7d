import type { Home } from '../../../src/energy/home/index.ts';
import type { LpSolver } from './lp-solver.ts';

/** Forecast of a home. All series have the same length. */
export interface HomeOutlook {
  readonly hours: number;
  readonly pvW: Float64Array;
  /** Household load, excluding the machine. */
  readonly loadW: Float64Array;
  /** Emissions (g) or price per imported kWh. */
  readonly importPerKWh: Float64Array;
  /** Credit per kWh of feed-in, in the same unit. Default: 0. */
  readonly exportPerKWh?: Float64Array;
}

export interface BatteryJob {
  /** Initial battery energy and required final energy. The latter keeps the plan from draining the battery for free. */
  readonly storedWh: number;
  readonly endStoredWh: number;
  /** Total energy and maximum power of the machine. */
  readonly computeWh: number;
  readonly computeW: number;
  /** Whether the battery may charge from the grid. Default: false. */
  readonly mayChargeFromGrid?: boolean;
}

export type BatteryPlan =
  | {
      readonly kind: 'plan';
      /** Energy per step, Wh. */
      readonly computeWh: Float64Array;
      readonly chargeWh: Float64Array;
      readonly dischargeWh: Float64Array;
      readonly importWh: Float64Array;
      readonly exportWh: Float64Array;
      /** Battery energy after each step. */
      readonly storedWh: Float64Array;
      /** Emissions (g) or cost of the whole home. Subtract the total for `computeWh: 0` to get training's share. */
      readonly total: number;
    }
  | { readonly kind: 'infeasible'; readonly rule: 'energy' | 'solver'; readonly message: string }
  | { readonly kind: 'refused'; readonly message: string };

/**
 * Optimal dispatch of training and battery for minimum carbon or cost: a linear program as in EMHASS, solved by HiGHS.
 * The household and the reserve have priority, and the battery never feeds in. Unlike a real-time rule, it accounts for
 * solar energy used at noon being missing from the battery in the evening.
 */
export function planBattery(home: Home, outlook: HomeOutlook, job: BatteryJob, solve: LpSolver): BatteryPlan {
  const bad = badInput(home, outlook, job);
  if (bad !== undefined) return { kind: 'refused', message: bad };
  const { battery, reserveWh, importLimitW, exportLimitW } = home;
  const { hours, pvW, loadW, importPerKWh, exportPerKWh } = outlook;
  const steps = pvW.length;
  const max = (w: number): string => (w === Number.POSITIVE_INFINITY ? 'inf' : `${w * hours}`);
  const price = (perKWh: number): string => `${perKWh < 0 ? '-' : '+'} ${Math.abs(perKWh) / 1000}`;
  // A battery that starts below the reserve may stay at that level, but not go lower.
  const floorWh = Math.min(reserveWh, job.storedWh);
  const objective: string[] = [];
  const rows: string[] = [];
  const bounds: string[] = [];
  for (let t = 0; t < steps; t++) {
    objective.push(`${price(importPerKWh[t]!)} i${t}`);
    if (exportPerKWh !== undefined) objective.push(`${price(-exportPerKWh[t]!)} e${t}`);
    // Compute k, charge c, discharge d, import i, export e, curtailed w, stored s.
    rows.push(
      `flow${t}: i${t} + d${t} - k${t} - c${t} - e${t} - w${t} = ${(loadW[t]! - pvW[t]!) * hours}`,
      `sun${t}: e${t} + w${t}${job.mayChargeFromGrid === true ? '' : ` + c${t}`} <= ${pvW[t]! * hours}`,
      t === 0
        ? `held0: s0 - ${battery.chargeEfficiency} c0 + ${1 / battery.dischargeEfficiency} d0 = ${job.storedWh}`
        : `held${t}: s${t} - s${t - 1} - ${battery.chargeEfficiency} c${t} + ${1 / battery.dischargeEfficiency} d${t} = 0`,
    );
    bounds.push(
      `0 <= k${t} <= ${job.computeW * hours}`,
      `0 <= c${t} <= ${battery.maxChargeW * hours}`,
      `0 <= d${t} <= ${battery.maxDischargeW * hours}`,
      `0 <= i${t} <= ${max(importLimitW)}`,
      `0 <= e${t} <= ${max(exportLimitW)}`,
      `${t === steps - 1 ? Math.max(floorWh, job.endStoredWh) : floorWh} <= s${t} <= ${battery.capacityWh}`,
    );
  }
  const all = Array.from({ length: steps }, (_, t) => `+ k${t}`).join('\n ');
  const lp = [
    'Minimize',
    `total: ${objective.join('\n ')}`,
    'Subject To',
    `job: ${all} = ${job.computeWh}`,
    ...rows,
    'Bounds',
    ...bounds,
    'End',
  ].join('\n');
  const { Status, Columns } = solve(lp, { time_limit: 30 });
  if (Status === 'Infeasible')
    return {
      kind: 'infeasible',
      rule: 'energy',
      message: `The home cannot supply ${Math.round(job.computeWh)} Wh in ${steps * hours} h and end with ${Math.round(job.endStoredWh)} Wh in the battery. Request less energy or allow more time.`,
    };
  if (Status !== 'Optimal')
    return { kind: 'infeasible', rule: 'solver', message: `The solver stopped with "${Status}" and no plan.` };
  const series = (name: string): Float64Array =>
    Float64Array.from({ length: steps }, (_, t) => Math.max(0, Columns[`${name}${t}`]?.Primal ?? 0));
  const [importWh, exportWh] = [series('i'), series('e')];
  let total = 0;
  for (let t = 0; t < steps; t++)
    total += (importWh[t]! * importPerKWh[t]! - exportWh[t]! * (exportPerKWh?.[t] ?? 0)) / 1000;
  return {
    kind: 'plan',
    computeWh: series('k'),
    chargeWh: series('c'),
    dischargeWh: series('d'),
    importWh,
    exportWh,
    storedWh: series('s'),
    total,
  };
}

function badInput({ battery, reserveWh }: Home, outlook: HomeOutlook, job: BatteryJob): string | undefined {
  const { hours, pvW, loadW, importPerKWh, exportPerKWh } = outlook;
  if (!(hours > 0 && hours <= 24)) return `Steps of ${hours} h; give above 0 and up to 24.`;
  if (pvW.length === 0) return 'The outlook has no step; give at least one.';
  for (const [what, series, min] of [
    ['solar power', pvW, 0],
    ['load', loadW, 0],
    ['price of import', importPerKWh, -1e6],
    ['price of export', exportPerKWh, -1e6],
  ] as const) {
    if (series === undefined) continue;
    if (series.length !== pvW.length)
      return `${what} has ${series.length} steps, solar power ${pvW.length}; give as many.`;
    const at = series.findIndex((value) => !(value >= min && value <= 1e7));
    if (at >= 0) return `${what} is ${series[at]} in step ${at}; a plan needs a number there.`;
  }
  for (const [what, value, max] of [
    ['storedWh', job.storedWh, battery.capacityWh],
    ['endStoredWh', job.endStoredWh, battery.capacityWh],
    ['computeWh', job.computeWh, 1e9],
    ['computeW', job.computeW, 1e7],
    ['reserveWh', reserveWh, battery.capacityWh],
  ] as const)
    if (!(value >= 0 && value <= max)) return `${what} is ${value}; give 0 to ${max}.`;
  return undefined;
}
