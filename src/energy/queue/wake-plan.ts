/**
 * Plans when each free machine wakes next. A machine sleeps until the saving that waiting jobs are expected to miss
 * outweighs a wake-up. Machines on one grid share that duty, except for the jobs that have paused on them. Pure.
 */

import { HOUR_S, SCENARIOS } from './outlook.ts';
import type { Decision } from './place-jobs.ts';
import { addedKWhPerToken, BASE_G_PER_KWH, type Fit, type Machine, type QueuedJob, SLEEP_POLL_S } from './supply.ts';
import { gramsOf, resumeWhOf, TokenPrices } from './token-prices.ts';
import { TUNING } from './tuning.ts';

/** Wake-ups fall on quarter hours, so that a job can move between two machines that sleep. */
const WAKE_SLOT_S = 900;

export interface WakeRequest {
  /** The machines that are awake and free. */
  readonly free: readonly Machine[];
  /** The machines that sleep, and until when. */
  readonly asleep: readonly { readonly machine: Machine; readonly wakeAtS: number }[];
  /** All jobs that want machines, also those that have none open. */
  readonly jobs: readonly QueuedJob[];
  readonly decisions: ReadonlyMap<string, Pick<Decision, 'islands' | 'pausedOn'>>;
  /** Whether jobs that want a machine at once are likely to arrive. Every machine then asks for work regularly. */
  readonly expectsRush: boolean;
}

/** A job that may want a machine before its deadline. */
interface Wish {
  readonly job: QueuedJob;
  /** The machine that has the job's state. */
  readonly home: Fit | undefined;
  readonly isTraining: boolean;
  /** The price above which the job waits, and when it stops waiting. */
  readonly gPerToken: number;
  readonly urgentAtS: number;
}

/** The mean of max(0, x + e), where e is logistic noise of this scale. */
const softplus = (x: number, scale: number): number =>
  Math.max(0, x) + scale * Math.log1p(Math.exp(-Math.abs(x) / scale));

/** @returns the Unix time of each free machine's next wake-up, by its ID */
export function planWakeUps(request: WakeRequest, nowS: number, tuning = TUNING): Map<string, number> {
  const { free, jobs, decisions, expectsRush } = request;
  const plan = new Map<string, number>();
  if (free.length === 0) return plan;
  const wanting = jobs.filter(({ fits }) => fits.length > 0);
  const demand = wanting.reduce((sum, { minIslands }) => sum + minIslands, 0);
  const prices = new TokenPrices(nowS, tuning, demand);
  const wishes = wanting.flatMap((job): Wish[] => {
    if (job.deadlineS === null) return [];
    const { islands = [], pausedOn = job.pausedOn } = decisions.get(job.id) ?? {};
    const home = islands[0] ?? job.fits.find(({ machine }) => machine.id === pausedOn);
    const workS = job.tokensLeft / (job.fits.reduce((sum, fit) => sum + fit.tokensPerS, 0) / job.fits.length);
    const urgentAtS = job.deadlineS - tuning.reserveS - tuning.margin * job.uncertainty * workS;
    return [{ job, home, urgentAtS, isTraining: islands.length > 0, gPerToken: prices.limit(job, job.fits) }];
  });
  const busy = new Set([...decisions.values()].flatMap(({ islands }) => islands.map(({ machine }) => machine.id)));
  const slot = Math.round(nowS / WAKE_SLOT_S) * WAKE_SLOT_S;
  const pollS = slot + SLEEP_POLL_S;
  const isRushed = expectsRush || wanting.some(({ deadlineS }) => deadlineS === null);
  const lastS = isRushed ? pollS : slot + tuning.maxSleepS;

  /** The first slot by which the expected missed saving, in g/kWh by scenario, has outweighed a wake-up. */
  const dueS = ({ urgentAtS, isTraining }: Wish, fit: Fit, missed: (at: number) => number): number => {
    const kWhPerSlot = addedKWhPerToken(fit) * fit.tokensPerS * WAKE_SLOT_S;
    const spread = tuning.rateSpread * (fit.machine.outlook.meanGPerKWh + BASE_G_PER_KWH);
    let [atS, leftG] = [slot + WAKE_SLOT_S, gramsOf(tuning.wakeWh, fit.machine)];
    for (; atS < lastS && (isTraining || atS + WAKE_SLOT_S <= urgentAtS); atS += WAKE_SLOT_S) {
      const first = (Math.floor(atS / HOUR_S) - Math.floor(nowS / HOUR_S)) * SCENARIOS;
      for (let at = first; at < first + SCENARIOS; at++)
        leftG -= (softplus(missed(at), spread) * kWhPerSlot) / SCENARIOS;
      if (leftG <= 0) break;
    }
    return atS;
  };
  /** By how much a machine's rate is below the one at which the job would start there. */
  const belowLimit = ({ job, home, gPerToken }: Wish, fit: Fit) => {
    const limit = prices.rateAt(gPerToken, fit, fit.machine.id === home?.machine.id ? resumeWhOf(job) : job.handOverWh);
    return (at: number): number => limit - fit.machine.outlook.gPerKWh[at]!;
  };

  const homes = new Set(wishes.map(({ home }) => home?.machine.id));
  const sleepers = [...request.asleep];
  for (const machine of free) {
    let wakeAtS = lastS;
    const shared: number[] = [];
    for (const wish of wishes) {
      const { job, home, isTraining } = wish;
      const fit = job.fits.find((each) => each.machine.id === machine.id);
      if (fit === undefined) continue;
      const here = belowLimit(wish, fit);
      if (home?.machine.id === machine.id) {
        // The job can also move only while this machine is awake.
        const grids = [...new Map(job.fits.map((each) => [each.machine.outlook.gPerKWh, each])).values()];
        const anywhere = [here, ...grids.map((each) => belowLimit(wish, each))];
        const missed = (at: number): number =>
          anywhere.reduce((most, each) => Math.max(most, each(at)), Number.NEGATIVE_INFINITY);
        wakeAtS = Math.min(wakeAtS, dueS(wish, fit, missed));
      } else if (home === undefined || (!isTraining && busy.has(home.machine.id))) shared.push(dueS(wish, fit, here));
      else if (job.mayMove && (machine.grid === undefined || machine.grid !== home.machine.grid)) {
        const there = belowLimit(wish, home);
        const atS = dueS({ ...wish, isTraining: true }, fit, (at) => here(at) - Math.max(0, there(at)));
        const homeS = sleepers.find((each) => each.machine.id === home.machine.id)?.wakeAtS ?? atS;
        shared.push(homeS < atS - WAKE_SLOT_S ? atS : homeS);
      }
    }
    const peers = sleepers.filter((each) => machine.grid !== undefined && each.machine.grid === machine.grid);
    // One machine of each grid reports its rate regularly, and takes new jobs.
    if (!peers.some((each) => each.wakeAtS <= pollS)) wakeAtS = Math.min(wakeAtS, pollS);
    // Each other job needs a machine of its own, and a paused job would take its machine first.
    const spare = peers.flatMap((each) => (homes.has(each.machine.id) ? [] : [each.wakeAtS])).sort((a, b) => a - b);
    const unserved = shared.sort((a, b) => a - b).find((atS, i) => (spare[i] ?? lastS) > atS);
    wakeAtS = Math.min(wakeAtS, unserved ?? lastS);
    plan.set(machine.id, wakeAtS);
    sleepers.push({ machine, wakeAtS });
  }
  return plan;
}
