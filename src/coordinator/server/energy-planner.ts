import { type Expected, gridPlanOf, planRun, type RunGoal, type RunPlan } from '../../energy/schedule/index.ts';
import { HOUR_MS } from '../../energy/series.ts';
import { isMomentum } from '../../outer/shared-momentum.ts';
import type { GridPlan, IslandForecast } from '../../protocol/forecast.ts';
import type { CoordinatorMessage } from '../../protocol/messages.ts';
import type { Job } from '../../protocol/run-file.ts';
import { standing } from '../../protocol/standing.ts';
import type { RunRecord } from '../events.ts';
import { has } from '../persistent-map.ts';
import { islandOf } from '../roster.ts';
import type { RunState } from '../state.ts';
import type { Peer } from './peer.ts';

export interface PlannerOptions {
  readonly goal: Omit<RunGoal, 'tokensLeft'> & { readonly tokens: number };
  /** Unix time, s: where hours are. */
  readonly nowS: () => number;
  /** A clock that nobody sets: how long something took. */
  readonly nowMs: () => number;
  readonly state: () => RunState;
  /** To an island that is connected and keeps to plans; nothing happens otherwise. */
  readonly tell: (island: string, plan: GridPlan | null) => void;
  /** That its forecast counts for nothing, and why. */
  readonly refuse: (island: string, reason: string) => void;
  readonly record: (record: RunRecord) => void;
}

/** What a host sees of the plan. */
export interface PlanView extends RunPlan {
  readonly tokensLeft: number;
  readonly deadlineMs: number;
  readonly objective: RunGoal['objective'];
}

/** What is known of an island: what it tells, and what came of it. */
interface Kept {
  forecast: IslandForecast;
  heardMs: number;
  /** Of the plans so far. */
  expectedTokens: number;
  mergedTokens: number;
  /** While it trained. */
  trainedMs: number;
  trainsSinceMs: number | null;
}

/** Without news a plan is made anew after this, and with news after that: each costs milliseconds, and there may be thousands of islands. */
const PLAN_MS = 10 * 60_000;
const NEWS_MS = 10_000;
/** A forecast that was not renewed for so long is worth nothing. */
const STALE_MS = 6 * 3_600_000;
/** Forecasts begin about now, whatever clock an island has. */
const SKEW_S = 2 * 3_600;
/** An island that has trained for so long is as fast as what was merged of it; until then its word counts, up to so many times the others' median. */
const MEASURED_MS = 10 * 60_000;
const BELIEVED = 4;
/** A machine that may draw less trains nothing. */
const LEAST_W = 1;
/** Tokens a Wh: below and above nothing is that trains. */
const SPEEDS = [1e-6, 1e12] as const;
/** So many hours of work are expected of an island before it has to have handed in any. */
const TRUSTED_HOURS = 2;
/** However little came of an island, it is planned with: it may have been ill. */
const LEAST_SHARE = 0.01;

/**
 * Plans when the islands of a run take power from the grid, and tells them. It decides nothing of the run itself: an island that rests by the plan says so as
 * one that rests by its owner's rules, so that no merge waits for it.
 */
export class EnergyPlanner {
  readonly #options: PlannerOptions;
  readonly #islands = new Map<string, Kept>();
  readonly #told = new Map<string, string>();
  /** Islands whose clock is another: each is told once. */
  readonly #refused = new Set<string>();
  #plan: RunPlan | undefined;
  #plannedMs = Number.NEGATIVE_INFINITY;
  /** In hours since the plan's start. */
  #plannedAt = 0;
  #isNews = false;
  #recorded = '';

  constructor(options: PlannerOptions) {
    this.#options = options;
  }

  /** @returns undefined where the run file asks for no plan */
  static of(
    { job, nowS, nowMs }: { readonly job: Job } & Pick<PlannerOptions, 'nowS' | 'nowMs'>,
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
      nowS,
      nowMs,
      tell: (island, plan) => send(island, { kind: 'plan', plan }),
      refuse: (island, reason) => {
        handlers.record({ kind: 'energy-refused', island, rule: 'clock', reason });
        send(island, {
          kind: 'standing',
          ...standing('training', 'energy-refused', `It is not planned with: ${reason}`),
        });
      },
      goal: { tokens, objective, trust, deadlineMs: Date.parse(deadline) },
    });
  }

  /** A forecast that begins at another time is of another clock, and counts for nothing. */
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
    // It may have come anew, and know of nothing.
    this.#told.delete(island);
    this.#isNews = true;
  }

  #refuse(island: string, aheadS: number): void {
    if (this.#refused.has(island)) return;
    this.#refused.add(island);
    const hours = Math.round(Math.abs(aheadS) / 3_600);
    this.#options.refuse(
      island,
      `what it expects of its energy begins ${hours} h ${aheadS > 0 ? 'after' : 'before'} this hour: one of the two clocks is wrong.`,
    );
  }

  /** What was merged of an island, and how long it trained for that, is what its forecasts are worth. */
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
    if (this.#islands.size === 0 || nowMs - this.#plannedMs < (this.#isNews ? NEWS_MS : PLAN_MS)) return;
    this.#count(nowMs);
    this.#isNews = false;
    this.#plannedMs = nowMs;
    for (const [island, { heardMs }] of this.#islands) if (nowMs - heardMs > STALE_MS) this.#forget(island);
    const atMs = 1000 * this.#options.nowS();
    this.#plan = planRun(this.#goal(), this.#expected(nowMs), atMs);
    this.#plannedAt = Math.floor((atMs - this.#plan.startMs) / HOUR_MS);
    this.#tell();
    this.#note();
  }

  #forget(island: string): void {
    this.#islands.delete(island);
    this.#told.delete(island);
  }

  /** Undefined before the first plan. */
  get view(): PlanView | undefined {
    if (this.#plan === undefined) return undefined;
    const { tokensLeft, deadlineMs, objective } = this.#goal();
    return { ...this.#plan, tokensLeft, deadlineMs, objective };
  }

  /** What is counted on. Whoever has shown nothing yet is believed up to a few times the others, by the Wh and by the hour. */
  #expected(nowMs: number): readonly Expected[] {
    const state = this.#options.state();
    const there = [...this.#islands].filter(
      ([island, { forecast }]) => forecast.mostW >= LEAST_W && !hasLeft(state, island),
    );
    const speeds = there.map(([, known]) => speedOf(known, nowMs));
    const perWh = BELIEVED * medianOf(speeds);
    const perHour = BELIEVED * medianOf(speeds.map((speed, i) => speed && speed * there[i]![1].forecast.mostW));
    return there.map(([island, known], i) => {
      const speed = speeds[i]!;
      if (speed === null) return { island, forecast: known.forecast, tokensPerWh: null };
      const believed = isMeasured(known, nowMs) ? speed : Math.min(speed, perWh, perHour / known.forecast.mostW);
      const [least, most] = SPEEDS;
      const tokensPerWh = Math.min(most, Math.max(least, believed * reliability(known, believed)));
      return { island, forecast: known.forecast, tokensPerWh };
    });
  }

  #goal(): RunGoal {
    const { tokens, ...goal } = this.#options.goal;
    return { ...goal, tokensLeft: Math.max(0, tokens - this.#options.state().mergedTokens) };
  }

  /** What the plan expected of each island since it was made. */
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

  #tell(): void {
    const { goal, tell } = this.#options;
    const budgets = new Map(this.#plan!.islands.map((budget) => [budget.island, budget]));
    for (const island of this.#islands.keys()) {
      const budget = budgets.get(island);
      const plan = budget === undefined ? null : gridPlanOf(this.#plan!, budget, goal.objective);
      // Hours alone matter to it: a Wh more or less is no news.
      const pattern = plan === null ? 'none' : `${plan.startS} ${plan.gridWh.map((wh) => (wh > 0 ? 1 : 0)).join('')}`;
      if (this.#told.get(island) === pattern) continue;
      this.#told.set(island, pattern);
      tell(island, plan);
    }
  }

  #note(): void {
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

const trainedMs = ({ trainedMs: before, trainsSinceMs }: Kept, nowMs: number): number =>
  before + (trainsSinceMs === null ? 0 : Math.max(0, nowMs - trainsSinceMs));

/** One that trains and hands in nothing has shown nothing. */
const isMeasured = (known: Kept, nowMs: number): boolean =>
  known.mergedTokens > 0 && trainedMs(known, nowMs) >= MEASURED_MS;

/** For good: one whose connection is lost comes back. */
const hasLeft = ({ islands }: RunState, name: string): boolean => {
  const island = islandOf(islands, name);
  return island?.status === 'gone' && ['left', 'offences'].includes(island.left ?? 'left');
};

/** The lower of two; 0 where nobody knows. */
function medianOf(values: readonly (number | null)[]): number {
  const known = values.filter((value) => value !== null).sort((a, b) => a - b);
  return known[Math.floor((known.length - 1) / 2)] ?? 0;
}

/** Tokens a Wh: as measured where it has trained for long enough, else by its own word. */
function speedOf(known: Kept, nowMs: number): number | null {
  const { mostW, tokensPerWh } = known.forecast;
  if (!isMeasured(known, nowMs) || mostW < LEAST_W) return tokensPerWh;
  return known.mergedTokens / (mostW * (trainedMs(known, nowMs) / HOUR_MS));
}

/** What came of what it was to train: it is trusted for a while, and then by its deeds. */
function reliability({ forecast, expectedTokens, mergedTokens }: Kept, speed: number): number {
  const trusted = TRUSTED_HOURS * forecast.mostW * speed;
  if (expectedTokens + trusted === 0) return 1;
  return Math.max(LEAST_SHARE, Math.min(1, (mergedTokens + trusted) / (expectedTokens + trusted)));
}
