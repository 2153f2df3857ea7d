import { NO_TOTALS, sumOfTotals, totalsOfRecord } from '../../energy/accounting/index.ts';
import { type Decision, decide, newMemory, type PolicyMemory } from '../../energy/policy/index.ts';
import type { EnergyTotals } from '../../protocol/energy.ts';
import type { ExplainedStatus } from '../../protocol/status.ts';
import { HomeRecorder } from '../home-records.ts';
import type { SimulatedSite } from '../homes-file.ts';
import { BookedHome } from '../metered-home.ts';
import type { Witness } from './observer.ts';

/** What lets an island train, or not. */
export interface IslandHome {
  /** Lets the home live until now, and decides anew. @param computedMs that its island has spent in steps, ever, also in those that it lost */
  live(nowMs: number, computedMs: number): void;
  /** Why its island rests; null while it may train. */
  readonly rest: ExplainedStatus | null;
  /** Of its full speed: it may be let have less power than it could take. */
  readonly speedShare: number;
  /** What it took until now. */
  readonly totals: EnergyTotals;
}

/** What an island's home lets it do, looked at every few minutes, and what training took from where. */
export class LivingHome implements IslandHome {
  readonly #site: SimulatedSite;
  readonly #booked: BookedHome;
  readonly #recorder: HomeRecorder | undefined;
  #memory: PolicyMemory;
  #decision: Decision | undefined;
  #totals: EnergyTotals = NO_TOTALS;
  /** Of the island, when it was last looked at. */
  #computedMs = 0;
  /** That it was last let train with: a step which was begun goes on after the home has said stop. */
  #trainsW = 0;

  constructor(site: SimulatedSite, startMs: number, witness?: Witness) {
    this.#site = site;
    this.#memory = newMemory(startMs);
    this.#booked = new BookedHome(site, startMs, (record) => {
      this.#totals = sumOfTotals(this.#totals, totalsOfRecord(record));
      witness?.used(site.name, record);
    });
    this.#recorder = witness && new HomeRecorder((record) => witness.lived(site.name, record));
  }

  live(nowMs: number, computedMs: number): void {
    const { home } = this.#booked;
    const passedMs = nowMs - home.nowMs;
    const busyShare = passedMs === 0 ? 0 : Math.min(1, (computedMs - this.#computedMs) / passedMs);
    this.#computedMs = computedMs;
    const drewW = busyShare * this.#trainsW;
    const spans = this.#booked.advance(nowMs, drewW);
    const reason = drewW > 0 ? 'training' : (this.#decision?.standing.reason ?? 'new');
    for (const span of spans)
      this.#recorder?.add(span, {
        batteryPercent: home.batteryPercent,
        intensityGPerKWh: this.#booked.around.intensityGPerKWh(span.fromMs),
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
    this.#booked.flush();
    this.#recorder?.flush();
    return this.#totals;
  }
}
