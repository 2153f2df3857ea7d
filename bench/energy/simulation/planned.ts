import { initialState } from '../../../src/coordinator/core/lifecycle/phases.ts';
import type { RunSettings } from '../../../src/coordinator/core/state.ts';
import { EnergyPlanner } from '../../../src/coordinator/features/energy/server-planner.ts';
import { type Policy, type SiteForecast, shareOf } from '../../../src/energy/policy/index.ts';
import { DEFAULT_POLICY } from '../../../src/energy/policy/policy-schema.ts';
import { HOUR_MS, type Series } from '../../../src/energy/series.ts';
import type { Fleet } from '../../../src/energy/simulate/fleet.ts';
import { decidedW, siteOf } from '../../../src/energy/simulate/hourly-decision.ts';
import { STRATEGIES } from '../../../src/exchange/outer/strategies.ts';
import type { GridPlan } from '../../../src/exchange/protocol/forecast.ts';
import { ENDLESS_STEPS } from '../../../src/exchange/protocol/run-file/endless.ts';
import { Outlooks } from './outlooks.ts';
import type { FleetNow, Strategy } from './run-fleet.ts';

export interface PlannedOptions {
  /** The run file's `stop.tokens` and `energy.plan.deadline`. */
  readonly tokens: number;
  readonly deadlineHours: number;
  readonly tokensPerWh: number;
  /** Seeds the forecast errors. */
  readonly seed: number;
  readonly idleW?: number;
  /** Given for a run whose plan may limit the number of islands. */
  readonly tokensPerStep?: number | undefined;
  /** Hours between an island's forecasts until the last day. Default: 1, as in real runs. */
  readonly forecastHours?: number;
}

/** The owners allow grid power, and leave its timing to the run. */
const POLICY: Policy = { ...DEFAULT_POLICY, mode: 'always' };
const ORIGIN = { quality: 'modelled', method: 'simulated fleet' } as const;

/**
 * A run with `energy.plan`. Every decision is made by production code: the islands' forecasts (`shareOf`), the
 * coordinator's `EnergyPlanner` and the islands' policy (`decide`). This function only passes their messages.
 */
export function planned(fleet: Fleet, options: PlannedOptions): Strategy {
  const { tokens, deadlineHours, tokensPerWh, idleW = 0, forecastHours = 1 } = options;
  const outlooks = new Outlooks(fleet, options.seed);
  const settings = settingsOf(fleet, options);
  const plans = new Map<string, GridPlan | null>();
  let state = initialState(settings);
  let nowMs = fleet.startMs;
  const planner = new EnergyPlanner({
    goal: { tokens, deadlineMs: fleet.startMs + deadlineHours * HOUR_MS, objective: 'carbon', trust: 'mid' },
    settings,
    nowS: () => nowMs / 1000,
    nowMs: () => nowMs,
    state: () => state,
    tell: (island, plan) => plans.set(island, plan),
    refuse: (island, reason) => {
      throw new Error(`The planner refused ${island}: ${reason}`);
    },
    record: () => {},
  });
  const forecastOf = (h: number, now: FleetNow): SiteForecast => {
    const series = (values: ArrayLike<number>): Series => ({
      ...{ startMs: nowMs, stepMs: HOUR_MS, origin: ORIGIN },
      values: new Float64Array(values),
    });
    const [low, high] = [series(outlooks.of(h, now, 'low').pvW), series(outlooks.of(h, now, 'high').pvW)];
    const { pvW, loadW, intensityGPerKWh } = outlooks.of(h, now, 'mid');
    return { pvW: { low, mid: series(pvW), high }, loadW: series(loadW), intensityGPerKWh: series(intensityGPerKWh) };
  };
  return {
    mayUse: { pv: true, battery: true, grid: true },
    pvOrder: 'compute-first',
    ask(now, askW) {
      nowMs = fleet.startMs + now.hour * HOUR_MS;
      outlooks.advance(now);
      if (now.hour % forecastHours === 0 || now.hour > deadlineHours - 24)
        for (const [h, home] of fleet.homes.entries()) {
          const site = siteOf(home, now.ofYear, now.heldWh[h]!, {});
          const metered = { ...site, machine: { ...site.machine, idleW } };
          const share = shareOf(metered, forecastOf(h, now), { policy: POLICY, timeZone: 'UTC' }, nowMs);
          planner.hear(home.name, { ...share, tokensPerWh });
        }
      planner.tick();
      const contributions = fleet.homes.map((home, h) => {
        const island = home.name;
        askW[h] = decidedW(home, now, now.heldWh[h]!, POLICY, { plan: plans.get(island) ?? undefined });
        planner.saw({ kind: 'island', island, status: askW[h]! > 0 ? 'training' : 'away', reason: '' }, 1);
        return { island, round: now.hour, steps: 1, weight: 1, tokens: askW[h]! * tokensPerWh };
      });
      planner.saw({ kind: 'merge', fragment: 0, version: now.hour, runStep: 0, contributions, missing: [] }, 1);
      const merged = contributions.reduce((sum, each) => sum + each.tokens, 0);
      state = { ...state, mergedTokens: state.mergedTokens + merged };
    },
  };
}

const settingsOf = ({ homes }: Fleet, { tokens, tokensPerStep }: PlannedOptions): RunSettings => ({
  outer: STRATEGIES.fedavg({ islands: homes.length, steps: ENDLESS_STEPS, inner: 'muon' }),
  steps: ENDLESS_STEPS,
  tokensPerStep,
  ...(tokensPerStep === undefined ? {} : { limitsIslands: true }),
  expectedIslands: homes.length,
  stop: { tokens },
  evaluation: { everyMerges: 1, parts: 1 },
  checkpointEveryMerges: 1,
  leaseMs: HOUR_MS,
  gatherMs: HOUR_MS,
});
