import {
  type Decision,
  decide,
  newMemory,
  type Policy,
  type PolicyMemory,
  type SiteForecast,
  type SiteNow,
  shareOf,
} from '../../../energy/policy/index.ts';
import { HOUR_MS } from '../../../energy/series.ts';
import type { GridPlan, SiteShare } from '../../../exchange/protocol/forecast.ts';
import type { ExplainedStatus } from '../../../exchange/protocol/status.ts';
import type { OwnerRules } from '../../core/platform.ts';

/** Source of a site's power readings and forecast: measured, modelled or simulated. */
export interface SiteView {
  /** @param computeW best estimate of this machine's power draw */
  now(nowMs: number, computeW: number): SiteNow;
  forecast(nowMs: number): SiteForecast;
}

/** The interval between two policy decisions. */
export interface GovernedSpan {
  readonly fromMs: number;
  readonly toMs: number;
  readonly site: SiteNow;
  readonly decision: Decision;
}

/** Hardware power cap, used when it costs less energy per token than pausing between steps. */
export interface DeviceCap {
  /** Current power draw of the machine under load, W. */
  readonly drawsW: number;
  /** @param powerW the new power limit; 0 while training is paused */
  aim(powerW: number): void;
  trained(tokens: number, computeMs: number): void;
}

export interface GovernorOptions {
  readonly view: SiteView;
  readonly policy: Policy;
  readonly timeZone: string;
  /** The site's clock in Unix ms: wall time, or the accelerated time of a simulated home. */
  readonly nowMs: () => number;
  /** Speed of that clock relative to real time. */
  readonly speed?: number;
  readonly memory?: PolicyMemory | undefined;
  /** Hardware power cap. Without one, power is limited only by pauses between steps. */
  readonly cap?: DeviceCap | undefined;
  /** Called after every decision, with the interval since the previous one. */
  readonly onDecision?: (span: GovernedSpan) => void;
}

/**
 * Decides whether an island trains or pauses, and at what power. Each `tick` evaluates the site's policy
 * (`energy/policy/decide.ts`) and notifies the island of changes. Callers tick every few seconds to follow solar power,
 * or every second to react to user activity.
 */
export class Governor implements OwnerRules {
  #options: GovernorOptions;
  readonly #watchers: (() => void)[] = [];
  #memory: PolicyMemory;
  #decision: Decision | undefined;
  #pause: ExplainedStatus | null = null;
  #decidedMs: number | undefined;
  #plan: { readonly plan: GridPlan; readonly toldMs: number } | undefined;
  #share: { readonly forecast: SiteForecast; readonly hour: number; readonly share: SiteShare } | undefined;
  #machine: SiteNow['machine'] = { idleW: 0, leastW: 1, mostW: 1 };

  constructor(options: GovernorOptions) {
    this.#options = options;
    this.#memory = options.memory ?? newMemory(options.nowMs());
    this.tick();
  }

  /** The forecast shared with the run's planner. Undefined for a simulated home, whose clock is accelerated. */
  get share(): SiteShare | undefined {
    return (this.#options.speed ?? 1) === 1 ? this.#share?.share : undefined;
  }

  planned(plan: GridPlan | null): void {
    this.#plan = plan === null ? undefined : { plan, toldMs: this.#options.nowMs() };
    this.tick();
  }

  get rest(): ExplainedStatus | null {
    return this.#pause;
  }

  /** The duty cycle that meets the power budget, interpolated between idle and full-load power. */
  get dutyShare(): number {
    const { idleW, mostW: uncappedW } = this.#machine;
    const mostW = this.#options.cap?.drawsW ?? uncappedW;
    const powerW = this.#decision?.powerW ?? 0;
    return Math.min(1, Math.max(0.05, (powerW - idleW) / Math.max(1, mostW - idleW)));
  }

  get decision(): Decision {
    return this.#decision!;
  }

  get memory(): PolicyMemory {
    return this.#memory;
  }

  /** Replaces the policy. */
  obey(policy: Policy): void {
    this.#options = { ...this.#options, policy };
    // Discard the cached power forecast for the coordinator, because it depends on the policy.
    this.#share = undefined;
    this.tick();
  }

  stepped(tokens: number, computeMs: number): void {
    this.#options.cap?.trained(tokens, computeMs);
  }

  watch(changed: () => void): void {
    this.#watchers.push(changed);
  }

  tick(): void {
    const { view, policy, timeZone, onDecision } = this.#options;
    const nowMs = this.#options.nowMs();
    const before = this.#decision;
    const idleW = this.#machine.idleW;
    const site = { ...view.now(nowMs, Math.max(idleW, before?.powerW ?? idleW)), plan: this.#planAt(nowMs) };
    const forecast = view.forecast(nowMs);
    this.#updateShare(site, forecast, nowMs);
    this.#machine = site.machine;
    const decision = decide(site, forecast, { policy, timeZone }, this.#memory, nowMs);
    this.#memory = decision.memory;
    this.#decision = decision;
    this.#options.cap?.aim(decision.powerW);
    const fromMs = this.#decidedMs ?? nowMs;
    this.#decidedMs = nowMs;
    // The elapsed interval ran under the previous decision.
    onDecision?.({ fromMs, toMs: nowMs, site, decision: before ?? decision });
    this.#announce(before, decision, nowMs);
  }

  /** The coordinator resends its plan hourly. A stale one expires: planning stopped or the coordinator changed. */
  #planAt(nowMs: number): GridPlan | undefined {
    const isFresh = this.#plan !== undefined && Math.abs(nowMs - this.#plan.toldMs) < PLAN_TTL_MS;
    return isFresh ? this.#plan?.plan : undefined;
  }

  /** Recomputes the shared forecast for each new forecast and each hour, not for each power reading. */
  #updateShare(site: SiteNow, forecast: SiteForecast, nowMs: number): void {
    const hour = Math.floor(nowMs / HOUR_MS);
    if (this.#share?.forecast === forecast && this.#share.hour === hour) return;
    this.#share = { forecast, hour, share: shareOf(site, forecast, this.#options, nowMs) };
  }

  /** Notifies watchers of any change. The coordinator's pause status changes only with its reason or end time. */
  #announce(before: Decision | undefined, decision: Decision, nowMs: number): void {
    const isAway = decision.powerW === 0;
    const statusChanged =
      before === undefined ||
      isAway !== (before.powerW === 0) ||
      (isAway && !isSamePause(before.standing, decision.standing));
    if (statusChanged) this.#pause = isAway ? inRealTime(decision.standing, nowMs, this.#options.speed ?? 1) : null;
    if (statusChanged || before.powerW !== decision.powerW) for (const changed of this.#watchers) changed();
  }
}

/** A plan expires if it is not resent within this time. */
const PLAN_TTL_MS = 6 * HOUR_MS;
/** Resume times that differ by less than this are treated as equal. */
const SAME_S = 600;

const isSamePause = (a: ExplainedStatus, b: ExplainedStatus): boolean =>
  a.reason === b.reason &&
  ((a.next?.atS ?? null) !== null) === ((b.next?.atS ?? null) !== null) &&
  Math.abs((a.next?.atS ?? 0) - (b.next?.atS ?? 0)) < SAME_S;

/** Converts a simulated home's resume time to wall-clock time for the coordinator. */
function inRealTime(standing: ExplainedStatus, nowMs: number, speed: number): ExplainedStatus {
  const { next } = standing;
  if (speed === 1 || next === null || next.atS === null) return standing;
  return { ...standing, next: { ...next, atS: Date.now() / 1000 + (next.atS - nowMs / 1000) / speed } };
}
