import { criticalIslands } from '../../../energy/schedule/returns.ts';
import {
  gridPlanOf,
  type IslandEnergyOutlook,
  planRun,
  type RunGoal,
  type RunPlan,
} from '../../../energy/schedule/run-plan.ts';
import { HOUR_MS } from '../../../energy/series.ts';
import { isMomentum } from '../../../exchange/outer/shared-momentum.ts';
import type { GridPlan, IslandForecast } from '../../../exchange/protocol/forecast.ts';
import type { CoordinatorMessage } from '../../../exchange/protocol/messages.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { explainedStatus } from '../../../exchange/protocol/status.ts';
import type { RunRecord } from '../../core/events.ts';
import { islandOf } from '../../core/membership/roster.ts';
import { has } from '../../core/persistent-map.ts';
import type { RunSettings, RunState } from '../../core/state.ts';
import type { Peer } from '../../server/peer.ts';

export interface PlannerOptions {
  readonly goal: Omit<RunGoal, 'tokensLeft' | 'returns'> & { readonly tokens: number };
  /** The run's step limit and batch, which a limit on the number of islands needs. */
  readonly settings?: Pick<RunSettings, 'steps' | 'tokensPerStep'> | undefined;
  /** Unix time, for aligning plans to hours. */
  readonly nowS: () => number;
  /** A monotonic clock, for durations. */
  readonly nowMs: () => number;
  readonly state: () => RunState;
  readonly tell: (island: string, plan: GridPlan | null) => void;
  /** Tells an island why its forecast is ignored. */
  readonly refuse: (island: string, reason: string) => void;
  readonly record: (record: RunRecord) => void;
}

export interface PlanView extends RunPlan {
  readonly tokensLeft: number;
  readonly deadlineMs: number;
  readonly objective: RunGoal['objective'];
}

/** An island's forecast, and its record of meeting forecasts. */
interface IslandRecord {
  forecast: IslandForecast;
  heardMs: number;
  /** Tokens that the energy plans so far expected this island to train on. */
  expectedTokens: number;
  mergedTokens: number;
  /** Time spent in the `training` status. */
  trainedMs: number;
  trainsSinceMs: number | null;
}

/** Replanning intervals without and with new forecasts. A plan takes milliseconds, and islands may be thousands. */
const PLAN_MS = 10 * 60_000;
const REPLAN_MS = 10_000;
const STALE_MS = 6 * 3_600_000;
/** Maximum offset between a forecast's start and the coordinator's clock. */
const SKEW_S = 2 * 3_600;
/** After this training time, measured tokens per Wh replace the reported value, which is capped by the factor below. */
const MEASURED_MS = 10 * 60_000;
const MAX_CLAIM_FACTOR = 4;
/** An island with a lower power limit cannot train. */
const MIN_W = 1;
/** The plausible range of tokens per Wh. */
const SPEEDS = [1e-6, 1e12] as const;
/** Hours of planned work that count as delivered from the start, as a prior for an island's reliability. */
const TRUSTED_HOURS = 2;
/** Lower bound on reliability (delivered / planned tokens), so that an island can recover from an outage. */
const MIN_SHARE = 0.01;

/**
 * Plans when a run's islands train, and sends each its schedule. It does not touch the run's state: an island that
 * pauses for the plan reports itself as away, so merges do not wait for it.
 */
export class EnergyPlanner {
  readonly #options: PlannerOptions;
  readonly #islands = new Map<string, IslandRecord>();
  readonly #sentPatterns = new Map<string, string>();
  /** Islands that were already notified of a wrong clock. */
  readonly #refused = new Set<string>();
  #plan: RunPlan | undefined;
  #plannedMs = Number.NEGATIVE_INFINITY;
  /** When the plan was last recomputed, in hours since the plan's start. */
  #plannedAt = 0;
  #hasNewForecast = false;
  #recorded = '';

  constructor(options: PlannerOptions) {
    this.#options = options;
  }

  /** @returns undefined if the run file lacks `energy.plan` or `stop.tokens` */
  static of(
    { job, settings, nowS, nowMs }: { readonly job: Job } & Pick<PlannerOptions, 'settings' | 'nowS' | 'nowMs'>,
    { peer, ...handlers }: Pick<PlannerOptions, 'state' | 'record'> & { peer: (island: string) => Peer | undefined },
  ): EnergyPlanner | undefined {
    const { plan } = job.energy;
    const { tokens } = job.stop;
    if (plan === undefined || tokens === undefined) return undefined;
    const { objective, trust, deadline } = plan;
    const send = (island: string, message: CoordinatorMessage): void => {
      const to = peer(island);
      if (to?.stage === 'joined' && to.capabilities.includes('plan')) to.channel.send(message);
    };
    return new EnergyPlanner({
      ...handlers,
      settings,
      nowS,
      nowMs,
      tell: (island, plan) => send(island, { kind: 'plan', plan }),
      refuse: (island, reason) => {
        handlers.record({ kind: 'energy-refused', island, rule: 'clock', reason });
        send(island, {
          kind: 'standing',
          ...explainedStatus('training', 'energy-refused', `This island is excluded from the energy plan: ${reason}`),
        });
      },
      goal: { tokens, objective, trust, deadlineMs: Date.parse(deadline) },
    });
  }

  /** Stores an island's forecast, unless its start time shows that a clock is wrong. */
  hear(island: string, forecast: IslandForecast): void {
    const { nowS, nowMs, state } = this.#options;
    const aheadS = forecast.startS - nowS();
    if (Math.abs(aheadS) > SKEW_S) return this.#refuse(island, aheadS);
    this.#refused.delete(island);
    const heardMs = nowMs();
    const known = this.#islands.get(island);
    if (known === undefined)
      this.#islands.set(island, {
        forecast,
        heardMs,
        expectedTokens: 0,
        mergedTokens: 0,
        trainedMs: 0,
        trainsSinceMs: has(state().islands.training, island) ? heardMs : null,
      });
    else Object.assign(known, { forecast, heardMs });
    // The island may have restarted and lost its plan.
    this.#sentPatterns.delete(island);
    this.#hasNewForecast = true;
  }

  #refuse(island: string, aheadS: number): void {
    if (this.#refused.has(island)) return;
    this.#refused.add(island);
    const hours = Math.round(Math.abs(aheadS) / 3_600);
    this.#options.refuse(
      island,
      `its energy forecast starts ${hours} h ${aheadS > 0 ? 'after' : 'before'} the current hour. Check the clocks of the island and the host.`,
    );
  }

  /** Tracks each island's merged tokens and training time, to calibrate its forecasts. */
  saw(record: RunRecord, fragments: number): void {
    const nowMs = this.#options.nowMs();
    if (record.kind === 'merge' && !isMomentum({ fragments }, record.fragment))
      for (const { island, tokens } of record.contributions) {
        const known = this.#islands.get(island);
        if (known !== undefined) known.mergedTokens += tokens / fragments;
      }
    const known = record.kind === 'island' ? this.#islands.get(record.island) : undefined;
    if (known === undefined || record.kind !== 'island') return;
    known.trainedMs = trainedMs(known, nowMs);
    known.trainsSinceMs = record.status === 'training' ? nowMs : null;
  }

  tick(): void {
    const nowMs = this.#options.nowMs();
    if (this.#islands.size === 0 || nowMs - this.#plannedMs < (this.#hasNewForecast ? REPLAN_MS : PLAN_MS)) return;
    this.#count(nowMs);
    this.#hasNewForecast = false;
    this.#plannedMs = nowMs;
    for (const [island, { heardMs }] of this.#islands) if (nowMs - heardMs > STALE_MS) this.#forget(island);
    const atMs = 1000 * this.#options.nowS();
    this.#plan = planRun(this.#goal(), this.#expected(nowMs), atMs);
    this.#plannedAt = Math.floor((atMs - this.#plan.startMs) / HOUR_MS);
    this.#sendPlans();
    this.#recordPlan();
  }

  #forget(island: string): void {
    this.#islands.delete(island);
    this.#sentPatterns.delete(island);
  }

  /** Undefined before the first plan. */
  get view(): PlanView | undefined {
    if (this.#plan === undefined) return undefined;
    const { tokensLeft, deadlineMs, objective } = this.#goal();
    return { ...this.#plan, tokensLeft, deadlineMs, objective };
  }

  /** Planner input per island. Unmeasured tokens per Wh and per hour are capped at a multiple of the median. */
  #expected(nowMs: number): readonly IslandEnergyOutlook[] {
    const state = this.#options.state();
    const active = [...this.#islands].filter(
      ([island, { forecast }]) => forecast.mostW >= MIN_W && !hasLeft(state, island),
    );
    const speeds = active.map(([, known]) => speedOf(known, nowMs));
    const perWh = MAX_CLAIM_FACTOR * medianOf(speeds);
    const perHour =
      MAX_CLAIM_FACTOR * medianOf(speeds.map((speed, i) => speed && speed * active[i]![1].forecast.mostW));
    return active.map(([island, known], i) => {
      const speed = speeds[i]!;
      if (speed === null) return { island, forecast: known.forecast, tokensPerWh: null };
      const capped = isMeasured(known, nowMs) ? speed : Math.min(speed, perWh, perHour / known.forecast.mostW);
      const [min, max] = SPEEDS;
      const tokensPerWh = Math.min(max, Math.max(min, capped * reliability(known, capped)));
      return { island, forecast: known.forecast, tokensPerWh };
    });
  }

  #goal(): RunGoal {
    const { tokens, ...goal } = this.#options.goal;
    const tokensLeft = Math.max(0, tokens - this.#options.state().mergedTokens);
    return { ...goal, tokensLeft, returns: this.#returns(tokensLeft) };
  }

  /** How many islands the run can use now; undefined if its plan does not limit them. */
  #returns(tokensLeft: number): RunGoal['returns'] {
    const { limitsIslands, mergedTokens, fragments } = this.#options.state();
    const { steps, tokensPerStep } = this.#options.settings ?? {};
    if (!limitsIslands || steps === undefined || tokensPerStep === undefined) return undefined;
    return {
      // Merged tokens slightly overstate progress, which errs toward more islands.
      criticalIslands: criticalIslands(mergedTokens, tokensPerStep),
      // With fewer islands, the run would reach its step limit before its tokens.
      minIslands: tokensLeft / tokensPerStep / Math.max(1, steps - fragments[0]!.runStep),
    };
  }

  /** Adds the tokens that the current plan has expected from each island so far. */
  #count(nowMs: number): void {
    if (this.#plan === undefined || this.#plan.rule !== null) return;
    const hour = this.#plannedAt;
    const share = Math.min(1, Math.max(0, nowMs - this.#plannedMs) / HOUR_MS);
    for (const { island, sunWh, gridWh } of this.#plan.islands) {
      const known = this.#islands.get(island);
      const speed = known === undefined ? null : speedOf(known, nowMs);
      if (known !== undefined && speed !== null)
        known.expectedTokens += ((sunWh[hour] ?? 0) + (gridWh[hour] ?? 0)) * share * speed;
    }
  }

  #sendPlans(): void {
    const { goal, tell } = this.#options;
    const budgets = new Map(this.#plan!.islands.map((budget) => [budget.island, budget]));
    for (const island of this.#islands.keys()) {
      const budget = budgets.get(island);
      const plan = budget === undefined ? null : gridPlanOf(this.#plan!, budget, goal.objective);
      // Send the island a new energy plan only if its hours changed, not just the amounts.
      const hours = plan?.gridWh.map((wh, hour) => (wh > 0 ? 'g' : plan.standby?.[hour] ? '-' : 's')).join('');
      const pattern = plan === null ? 'none' : `${plan.startS} ${hours}`;
      if (this.#sentPatterns.get(island) === pattern) continue;
      this.#sentPatterns.set(island, pattern);
      tell(island, plan);
    }
  }

  #recordPlan(): void {
    const { rule, message, sunTokens, gridTokens, gridTotal, islands } = this.#plan!;
    const { tokensLeft, deadlineMs, objective } = this.#goal();
    const noted = `${rule} ${islands.length} ${Math.round(Math.log2(1 + gridTokens) * 4)}`;
    if (noted === this.#recorded) return;
    this.#recorded = noted;
    const deadlineS = deadlineMs / 1000;
    this.#options.record({
      kind: 'plan',
      rule,
      message,
      objective,
      deadlineS,
      tokensLeft,
      sunTokens,
      gridTokens,
      gridTotal,
      islands: islands.length,
    });
  }
}

const trainedMs = ({ trainedMs: before, trainsSinceMs }: IslandRecord, nowMs: number): number =>
  before + (trainsSinceMs === null ? 0 : Math.max(0, nowMs - trainsSinceMs));

/** Whether an island has enough merged work and training time for a measured efficiency. */
const isMeasured = (known: IslandRecord, nowMs: number): boolean =>
  known.mergedTokens > 0 && trainedMs(known, nowMs) >= MEASURED_MS;

/** Whether an island has left for good. One that only lost its connection is expected back. */
const hasLeft = ({ islands }: RunState, name: string): boolean => {
  const island = islandOf(islands, name);
  return island?.status === 'gone' && ['left', 'offences'].includes(island.left ?? 'left');
};

/** The lower median of the known values; 0 if there are none. */
function medianOf(values: readonly (number | null)[]): number {
  const known = values.filter((value) => value !== null).sort((a, b) => a - b);
  return known[Math.floor((known.length - 1) / 2)] ?? 0;
}

/** Tokens per Wh: measured if possible, otherwise as reported. */
function speedOf(known: IslandRecord, nowMs: number): number | null {
  const { mostW, tokensPerWh } = known.forecast;
  if (!isMeasured(known, nowMs) || mostW < MIN_W) return tokensPerWh;
  return known.mergedTokens / (mostW * (trainedMs(known, nowMs) / HOUR_MS));
}

/** The ratio of delivered to planned tokens, starting from an initial credit. */
function reliability({ forecast, expectedTokens, mergedTokens }: IslandRecord, speed: number): number {
  const trusted = TRUSTED_HOURS * forecast.mostW * speed;
  if (expectedTokens + trusted === 0) return 1;
  return Math.max(MIN_SHARE, Math.min(1, (mergedTokens + trusted) / (expectedTokens + trusted)));
}
