import { NO_TOTALS, sumOfTotals, totalsOfRecord } from '../../../energy/accounting/index.ts';
import { type Decision, decide, newMemory, type PolicyMemory } from '../../../energy/policy/index.ts';
import type { EnergyTotals } from '../../../exchange/protocol/energy.ts';
import type { ExplainedStatus } from '../../../exchange/protocol/status.ts';
import { HomeRecorder } from '../homes/home-records.ts';
import type { SimulatedSite } from '../homes/homes-file.ts';
import { MeteredHome } from '../homes/metered-home.ts';
import type { SimulationObserver } from './description.ts';

/** Decides when an island may train, and accounts for its energy. */
export interface IslandHome {
  /** Advances and re-evaluates the policy. @param computedMs total time in steps, including interrupted ones */
  live(nowMs: number, computedMs: number): void;
  /** Why the island is paused; null while it may train. */
  readonly rest: ExplainedStatus | null;
  /** Fraction of full speed that the power limit allows. */
  readonly speedShare: number;
  /** Training energy so far. */
  readonly totals: EnergyTotals;
}

/** An individually simulated home that runs the real energy policy every few minutes. */
export class PolicyHome implements IslandHome {
  readonly #site: SimulatedSite;
  readonly #metered: MeteredHome;
  readonly #recorder: HomeRecorder | undefined;
  #memory: PolicyMemory;
  #decision: Decision | undefined;
  #totals: EnergyTotals = NO_TOTALS;
  /** The island's cumulative compute time when its energy use was last updated. */
  #computedMs = 0;
  /** The last nonzero power limit. A step in progress finishes at this power after a pause. */
  #trainsW = 0;

  constructor(site: SimulatedSite, startMs: number, witness?: SimulationObserver) {
    this.#site = site;
    this.#memory = newMemory(startMs);
    this.#metered = new MeteredHome(site, startMs, (record) => {
      this.#totals = sumOfTotals(this.#totals, totalsOfRecord(record));
      witness?.used(site.name, record);
    });
    this.#recorder = witness && new HomeRecorder((record) => witness.lived(site.name, record));
  }

  live(nowMs: number, computedMs: number): void {
    const { home } = this.#metered;
    const passedMs = nowMs - home.nowMs;
    const busyShare = passedMs === 0 ? 0 : Math.min(1, (computedMs - this.#computedMs) / passedMs);
    this.#computedMs = computedMs;
    const drewW = busyShare * this.#trainsW;
    const spans = this.#metered.advance(nowMs, drewW);
    const reason = drewW > 0 ? 'training' : (this.#decision?.standing.reason ?? 'new');
    for (const span of spans)
      this.#recorder?.add(span, {
        batteryPercent: home.batteryPercent,
        intensityGPerKWh: this.#metered.around.intensityGPerKWh(span.fromMs),
        reason,
        started: false,
      });
    const { machine, policy, location } = this.#site;
    const site = home.now(nowMs, Math.max(machine.idleW, drewW));
    const policies = { policy, timeZone: location.timeZone };
    this.#decision = decide(site, home.forecast(nowMs), policies, this.#memory, nowMs);
    this.#memory = this.#decision.memory;
    if (this.#decision.powerW > 0) this.#trainsW = this.#decision.powerW;
  }

  get rest(): ExplainedStatus | null {
    const { powerW, standing } = this.#decision!;
    return powerW > 0 ? null : standing;
  }

  get speedShare(): number {
    return Math.min(1, this.#decision!.powerW / this.#site.machine.trainW);
  }

  get totals(): EnergyTotals {
    this.#metered.flush();
    this.#recorder?.flush();
    return this.#totals;
  }
}
