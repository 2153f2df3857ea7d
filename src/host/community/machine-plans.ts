/** Tells each machine until when it may sleep, which paused jobs it keeps, and how fast it must train. */

import { DAY_HOURS, HOUR_S } from '../../energy/queue/outlook.ts';
import { type Fit, openSeconds, type QueuedJob } from '../../energy/queue/supply.ts';
import { TUNING } from '../../energy/queue/tuning.ts';
import { planWakeUps, type WakeRequest } from '../../energy/queue/wake-plan.ts';
import type { Market } from '../../market/core/model/state.ts';
import type { OfferTerms } from '../../market/core/model/terms.ts';
import type { MachinePlan } from '../../market/server/schema.ts';
import type { Fleet, Provided } from './fleet.ts';
import { openLeasesOf } from './footprint-meter.ts';
import type { JobPlacement } from './placement.ts';

/** For this long after a job without a deadline, machines keep asking for work regularly. */
const RUSH_S = 3 * DAY_HOURS * HOUR_S;
/** A wake-up is planned again after this long, or when the jobs or the machine's offer change. */
const REPLAN_S = 60;
/** A machine waits this long for others that wake at the same time, since a paused job needs two to move. */
const GATHER_S = 45;

export interface PlanRequest extends Pick<WakeRequest, 'decisions'> {
  readonly machines: readonly Provided[];
  readonly jobs: readonly QueuedJob[];
  /** By the job's account. */
  readonly placements: ReadonlyMap<string, JobPlacement>;
}

/** A slower GPU would spend too many of the hours that the job was to skip. */
const MIN_SPEED = 0.75;

/** The share of its speed, in steps of 5 %, with which a job on one island still has its margin and reserve. */
function neededSpeedOf(job: QueuedJob, islands: readonly Fit[], nowS: number): number {
  const { margin, reserveS } = TUNING;
  const leftS = openSeconds(job.fits, nowS, job.deadlineS!) - reserveS;
  if (islands.length > 1 || leftS <= 0) return 1;
  const share = (margin * job.uncertainty * job.tokensLeft) / (islands[0]!.tokensPerS * leftS);
  return Math.min(1, Math.max(MIN_SPEED, Math.ceil(20 * share) / 20));
}

export class MachinePlans {
  /** When a job without a deadline was last seen. A new server assumes that it gets such jobs. */
  rushedAtS: number | undefined;
  /** The providers whose plans the last update has changed. */
  changed: readonly string[] = [];
  readonly #fleet: Fleet;
  #plans = new Map<string, { readonly plan: MachinePlan; readonly terms: OfferTerms }>();
  #planned = { key: '', atS: 0 };

  constructor(fleet: Fleet) {
    this.#fleet = fleet;
  }

  /** Undefined until the scheduler has decided on the machine's latest offer. */
  of(market: Market, provider: string): MachinePlan | undefined {
    const known = this.#plans.get(provider);
    const terms = market.offers.get(provider)?.terms;
    return terms === undefined || known?.terms === terms ? known?.plan : undefined;
  }

  update(market: Market, { machines, jobs, decisions, placements }: PlanRequest, nowS: number): void {
    if (jobs.some(({ deadlineS }) => deadlineS === null)) this.rushedAtS = nowS;
    this.rushedAtS ??= nowS;
    const assigned = new Set([...placements.values()].flatMap(({ islands }) => islands.map((each) => each.provider)));
    const asleep = machines.flatMap((machine) => {
      const wakeAtS = this.#fleet.sleepsUntilS(market, machine.id, nowS);
      return wakeAtS === undefined ? [] : [{ machine, wakeAtS }];
    });
    const paused = [...placements].filter(([, { pausedOn }]) => pausedOn !== undefined);
    const isGathering = paused.length > 0 && asleep.some(({ wakeAtS }) => Math.abs(wakeAtS - nowS) < GATHER_S);
    const free = machines.filter(
      ({ id, offer, isPresent }) =>
        isPresent &&
        !isGathering &&
        offer.terms.standby?.sleeps === true &&
        !assigned.has(id) &&
        openLeasesOf(market, id, nowS).length === 0,
    );
    const key = JSON.stringify([jobs.map(({ id }) => id), [...assigned]]);
    const isPlanned = ({ id }: Provided): boolean => this.of(market, id)?.wakeAtS != null;
    if (key !== this.#planned.key || Math.abs(nowS - this.#planned.atS) >= REPLAN_S || !free.every(isPlanned)) {
      const expectsRush = nowS - this.rushedAtS < RUSH_S;
      for (const [id, wakeAtS] of planWakeUps({ free, asleep, jobs, decisions, expectsRush }, nowS))
        this.#fleet.wakeTimes.set(id, wakeAtS);
      this.#planned = { key, atS: nowS };
    }
    const needs = new Map<string, number>();
    for (const job of jobs.filter(({ deadlineS }) => deadlineS !== null)) {
      const { islands = [] } = decisions.get(job.id) ?? {};
      for (const { machine } of islands)
        needs.set(machine.id, Math.max(needs.get(machine.id) ?? 0, neededSpeedOf(job, islands, nowS)));
    }
    const before = this.#plans;
    const mayRest = new Set(free);
    this.#plans = new Map(
      machines.map((machine) => {
        const { id, offer } = machine;
        const kept = paused.filter(([, { pausedOn }]) => pausedOn === id);
        const leaving = kept.filter(
          ([, { islands }]) => islands.length > 0 && islands.every((to) => to.provider !== id),
        );
        const wakeAtS = mayRest.has(machine) ? this.#fleet.wakeTimes.get(id)! : null;
        const [keeps, delivers] = [kept.map(([account]) => account), leaving.map(([account]) => account)];
        return [
          id,
          {
            plan: { wakeAtS, keeps, delivers, ...(needs.has(id) && { neededSpeed: needs.get(id)! }) },
            terms: offer.terms,
          },
        ];
      }),
    );
    this.changed = [...this.#plans].flatMap(([id, { plan, terms }]) => {
      const last = before.get(id);
      const isNewOffer = last?.terms !== terms && plan.wakeAtS !== null;
      return isNewOffer || (last !== undefined && JSON.stringify(last.plan) !== JSON.stringify(plan)) ? [id] : [];
    });
  }
}
