/**
 * Decides which machines train which jobs now. It is called again whenever something changes, and keeps no state.
 *
 * A job trains on one island, unless enough cleaner hours are expected before its deadline. It gets further islands
 * only when one is too slow for the deadline. Machines are handed out in this order:
 *
 * 1. jobs that have been denied a machine for `MAX_STARVATION_S`, which may take any;
 * 2. jobs that cannot wait any longer, which may take those of jobs that can;
 * 3. their further islands;
 * 4. jobs without a deadline, which take only free machines and spare islands;
 * 5. the other jobs, those with the least time per token first;
 * 6. the rollout islands of reinforcement learning, which move to cleaner machines that are still free;
 * 7. replacements for suspect machines;
 * 8. spare islands: the further islands of jobs without a deadline, which they give back to any job that has none.
 */

import { speedupOf } from '../schedule/returns.ts';
import { HOUR_S, OUTLOOK_HOURS } from './outlook.ts';
import { type Fit, isHeld, isSuspect, type Machine, meanFleetSpeed, openSeconds, type QueuedJob } from './supply.ts';
import { gramsOf, isHome, TokenPrices } from './token-prices.ts';
import { TUNING, type Tuning } from './tuning.ts';

export type { QueuedJob };
export { TUNING, type Tuning };

export type Reason =
  // The job trains.
  | 'at-once'
  | 'cleanest'
  | 'deadline'
  | 'queue'
  | 'overdue'
  | 'stays'
  | 'nearly-done'
  // The job waits.
  | 'cleaner-later'
  | 'asleep'
  | 'busy'
  | 'closed';

export interface Decision {
  /** One entry per island. */
  readonly islands: readonly Fit[];
  readonly reason: Reason;
  /** Whether the job cannot wait, and other jobs have the machines. */
  readonly isDenied: boolean;
  /** With `cleaner-later`: the rate of the machine that the job declined, and when it most likely continues. */
  readonly declinedGPerKWh?: number;
  readonly nextS?: number;
  /** The machine that keeps the job's state, from a pause until the job trains again. */
  readonly pausedOn?: string | undefined;
}

/** After this long without a machine, a job that needs one may take any. */
export const MAX_STARVATION_S = 6 * HOUR_S;
/** At this load, other jobs would use the clean hours anyway, so a wait only adds its overhead. */
const FULL_LOAD = 0.75;
/** A further island must add this share of its own speed. */
const MIN_GAIN = 0.1;
/** A job gives up a further island only if it has this much speed to spare without it. */
const RELEASE_MARGIN = 1.1;

/**
 * @param jobs in the order of their fair shares
 * @param load the share of the fleet's time that jobs have recently used (`recent-load.ts`)
 * @returns each job's decision, by its ID
 */
export function placeJobs(
  jobs: readonly QueuedJob[],
  nowS: number,
  load = 0,
  tuning = TUNING,
): ReadonlyMap<string, Decision> {
  return new Round(jobs, nowS, load, tuning).decide();
}

/** After this much training, a job's speed counts as measured. */
export const MEASURED_AFTER_S = HOUR_S;

/** Until then, it may be half of the estimate, which is also what bids allow for. */
export const uncertaintyOf = (trainedS: number): number => (trainedS < MEASURED_AFTER_S ? 2 : 1);

/** Tokens per second of islands that train one job together. */
export const jointSpeed = (speeds: readonly number[], { minIslands, criticalIslands }: Scaling): number =>
  speeds.length < minIslands
    ? 0
    : (speeds.reduce((a, b) => a + b, 0) / speeds.length) *
      minIslands *
      speedupOf(speeds.length / minIslands, criticalIslands);
type Scaling = Pick<QueuedJob, 'minIslands' | 'criticalIslands'>;

/** The machines within the budget. If there is none, the cheapest train as much as the budget pays for. */
export function affordable({
  fits,
  maxMicroPerToken,
  minIslands,
}: Pick<QueuedJob, 'fits' | 'maxMicroPerToken' | 'minIslands'>) {
  if (fits.every(({ microPerToken }) => microPerToken <= maxMicroPerToken)) return fits;
  const prices = fits.map(({ microPerToken }) => microPerToken).sort((a, b) => a - b);
  const limit = Math.max(maxMicroPerToken, prices[minIslands - 1] ?? prices.at(-1)!);
  return fits.filter(({ microPerToken }) => microPerToken <= limit);
}

/** A job during one round of decisions. */
interface Claim {
  readonly job: QueuedJob;
  readonly fits: readonly Fit[];
  /** The tokens per second that meet the deadline if the job trains whenever a machine is open. */
  readonly neededPerS: number;
  /** That speed as a share of a typical machine's. */
  readonly pace: number;
  readonly isUrgent: boolean;
  readonly isOverdue: boolean;
  islands: Fit[];
}

class Round {
  readonly #nowS: number;
  readonly #tuning: Tuning;
  readonly #claims: readonly Claim[];
  readonly #prices: TokenPrices;
  /** Jobs whose deadline is no later than this must not wait, or the fleet would fall behind. */
  readonly #congestedUntilS: number;
  /** The jobs on each machine's islands. */
  readonly #users = new Map<Machine, Claim[]>();
  readonly #placed = new Set<string>();

  constructor(jobs: readonly QueuedJob[], nowS: number, load: number, tuning: Tuning) {
    this.#nowS = nowS;
    this.#tuning = tuning;
    this.#claims = jobs.map((job) => this.#claimOf(job));
    const demand = this.#claims.reduce((sum, { job, fits }) => sum + (fits.length > 0 ? job.minIslands : 0), 0);
    this.#prices = new TokenPrices(nowS, tuning, demand);
    this.#congestedUntilS = congestedUntilS(this.#claims, nowS, load, tuning);
    for (const claim of this.#claims)
      for (const { machine } of claim.job.holds) {
        const fit = claim.fits.find((each) => each.machine.id === machine);
        if (fit?.isOpen && this.#usersOf(fit).length < fit.machine.islands) this.#take(claim, fit);
      }
  }

  decide(): ReadonlyMap<string, Decision> {
    const decisions = new Map<Claim, Partial<Decision>>();
    const overdue = this.#claims.filter(({ isOverdue }) => isOverdue);
    const urgent = this.#claims.filter(({ isUrgent, isOverdue }) => isUrgent && !isOverdue);
    const others = this.#claims.filter(({ isUrgent, isOverdue }) => !isUrgent && !isOverdue);
    for (const claim of overdue.toSorted((a, b) => a.job.deniedSinceS! - b.job.deniedSinceS!)) this.#serve(claim);
    for (const claim of urgent) this.#serve(claim);
    for (const claim of urgent) this.#speedUp(claim);
    for (const claim of others.sort((a, b) => b.pace - a.pace))
      if (claim.job.deadlineS !== null) decisions.set(claim, this.#placeOrWait(claim));
      else {
        this.#serve(claim);
        // Without hand-over, each island has its own shard or role, so further islands are not spare.
        if (!claim.job.mayMove) this.#spread(claim);
      }
    for (const claim of this.#claims)
      if (this.#moveStateless(claim) && !claim.isUrgent) decisions.set(claim, { reason: 'cleanest' });
    const atOnce = this.#claims.filter(({ job }) => job.deadlineS === null);
    // Jobs that wait for cleaner hours have left their machines by now.
    for (const claim of atOnce) this.#serve(claim);
    for (const claim of this.#claims) this.#replaceSuspects(claim);
    for (const claim of atOnce) this.#spread(claim);
    return new Map(
      this.#claims.map((claim) => {
        const { job, islands, fits, isUrgent, isOverdue } = claim;
        const open = fits.reduce((sum, { isOpen, machine }) => sum + (isOpen ? machine.islands : 0), 0);
        const waits = open < job.minIslands ? 'closed' : 'busy';
        const trains = isOverdue ? 'overdue' : job.deadlineS === null ? 'at-once' : 'deadline';
        const reason = islands.length === 0 ? waits : trains;
        const isDenied = reason === 'busy' && (isUrgent || job.deadlineS === null);
        const decision: Decision = { islands, reason, isDenied, ...decisions.get(claim) };
        const pausedOn = pausedOnAfter(job, decision, this.#nowS);
        return [job.id, pausedOn === undefined ? decision : { ...decision, pausedOn }];
      }),
    );
  }

  #claimOf(job: QueuedJob): Claim {
    const { tokensLeft, deadlineS, deniedSinceS, uncertainty, minIslands } = job;
    const { margin, reserveS } = this.#tuning;
    const fits = affordable(job);
    const isOverdue = deniedSinceS !== null && this.#nowS - deniedSinceS >= MAX_STARVATION_S;
    if (deadlineS === null || fits.length === 0)
      return { job, fits, isOverdue, islands: [], neededPerS: 0, pace: Number.MAX_VALUE, isUrgent: false };
    const openS = Math.max(1, openSeconds(fits, this.#nowS, deadlineS));
    const workS = tokensLeft / ((minIslands * fits.reduce((sum, fit) => sum + fit.tokensPerS, 0)) / fits.length);
    const isUrgent = margin * uncertainty * workS + reserveS >= openS;
    return { job, fits, isOverdue, islands: [], neededPerS: tokensLeft / openS, pace: workS / openS, isUrgent };
  }

  /** Gives a job that cannot wait its first islands: the cleanest that are fast enough, or else the fastest. */
  #serve(claim: Claim): void {
    const { minIslands } = claim.job;
    const neededPerS = (this.#tuning.margin * claim.neededPerS) / minIslands;
    // Further islands that the job has already are reviewed by `#speedUp`.
    if (claim.islands.length > minIslands || this.#isSettling(claim)) return;
    this.#release(claim);
    const slowness = ({ tokensPerS }: Fit): number => Math.max(0, neededPerS - tokensPerS);
    const ranked = this.#ranked(claim).sort((a, b) => slowness(a) - slowness(b));
    if (!this.#fill(claim, ranked, minIslands, true)) this.#release(claim);
  }

  #spread(claim: Claim): void {
    if (claim.islands.length > 0) this.#takeFree(claim, this.#ranked(claim), claim.job.maxIslands);
  }

  #replaceSuspects(claim: Claim): void {
    for (const held of claim.islands.filter((fit) => isSuspect(claim.job, fit))) {
      const sound = this.#ranked(claim).filter((fit) => !isSuspect(claim.job, fit));
      if (this.#takeFree(claim, sound, claim.islands.length + 1)) this.#give(claim, held);
    }
  }

  /** Adds or removes further islands, until the job has the fewest that meet its deadline. */
  #speedUp(claim: Claim): void {
    const { job, neededPerS } = claim;
    const speedOf = (islands: readonly Fit[]): number =>
      jointSpeed(
        islands.map(({ tokensPerS }) => tokensPerS),
        job,
      );
    const wantedPerS = this.#tuning.margin * neededPerS;
    claim.islands.sort((a, b) => b.tokensPerS - a.tokensPerS);
    while (
      claim.islands.length > job.minIslands &&
      (job.mayMove || isStateless(job, claim.islands.at(-1)!)) &&
      speedOf(claim.islands.slice(0, -1)) >= RELEASE_MARGIN * wantedPerS
    )
      this.#give(claim, claim.islands.at(-1)!);
    if (claim.islands.length === 0) return;
    for (const fit of this.#ranked(claim).sort((a, b) => b.tokensPerS - a.tokensPerS))
      while (
        claim.islands.length < job.maxIslands &&
        speedOf(claim.islands) < wantedPerS &&
        speedOf([...claim.islands, fit]) - speedOf(claim.islands) >= MIN_GAIN * fit.tokensPerS &&
        this.#fill(claim, [fit], claim.islands.length + 1, true)
      );
  }

  #placeOrWait(claim: Claim): Partial<Decision> {
    const { job } = claim;
    if (this.#isSettling(claim)) return { reason: 'stays' };
    // Only a job that cannot wait leaves its optimizer state behind.
    if (job.isStateAsleep === true && claim.islands.length === 0) return { reason: 'asleep' };
    this.#release(claim);
    if (!this.#fill(claim, this.#ranked(claim), job.minIslands, false)) {
      this.#release(claim);
      return {};
    }
    const speed = claim.islands.reduce((sum, { tokensPerS }) => sum + tokensPerS, 0);
    if (job.tokensLeft <= speed * this.#tuning.minStayS) return { reason: 'nearly-done' };
    if (job.deadlineS! <= this.#congestedUntilS) return { reason: 'queue' };
    const gPerToken = claim.islands.reduce((sum, fit) => sum + this.#prices.now(job, fit), 0) / job.minIslands;
    const home = claim.islands.find((fit) => isHome(job, fit));
    const speeds = this.#prices.cleanerThan(job, claim.fits, gPerToken, home);
    const isCovered = (byS: number): boolean => this.#prices.covers(job, speeds, byS);
    if (!isCovered(job.deadlineS!)) return { reason: 'cleanest' };
    if (job.finishByS < job.deadlineS! && !isCovered(job.finishByS)) return { reason: 'queue' };
    const declinedGPerKWh = claim.islands[0]!.machine.outlook.nowGPerKWh;
    this.#release(claim);
    const hours = Math.min(OUTLOOK_HOURS, Math.max(2, Math.floor((job.finishByS - this.#nowS) / HOUR_S)));
    const ahead = speeds.slice(1, hours);
    const likely = Math.max(...ahead) / 2;
    const hour = 1 + ahead.findIndex((each) => each >= likely);
    return { reason: 'cleaner-later', declinedGPerKWh, nextS: (Math.floor(this.#nowS / HOUR_S) + hour) * HOUR_S };
  }

  /** Replaces the stateless islands of a job that cannot move as a whole. @returns whether one was replaced */
  #moveStateless(claim: Claim): boolean {
    const { job, isUrgent } = claim;
    if (job.mayMove || job.deadlineS === null || this.#isNew(job)) return false;
    const moves = claim.islands
      .filter((fit) => isStateless(job, fit))
      .map((held) => {
        if (job.tokensLeft <= held.tokensPerS * this.#tuning.stayS) return false;
        this.#give(claim, held);
        const ranked = this.#ranked(claim).filter(({ tokensPerS }) => !isUrgent || tokensPerS >= held.tokensPerS);
        this.#fill(claim, ranked, claim.islands.length + 1, false);
        return claim.islands.at(-1) !== held;
      });
    return moves.includes(true);
  }

  /** The open machines, suspects last. With a deadline, they rank by emissions per token and then by price. */
  #ranked(claim: Claim): Fit[] {
    const { job } = claim;
    const { cached, downloadWh, tokensLeft } = job;
    const open = claim.fits.filter(({ isOpen }) => isOpen);
    const bySuspicion = (a: Fit, b: Fit): number => Number(isSuspect(job, a)) - Number(isSuspect(job, b));
    if (job.deadlineS === null)
      return open.sort((a, b) => bySuspicion(a, b) || Number(isHeld(job, b)) - Number(isHeld(job, a)));
    const download = ({ machine }: Fit): number =>
      cached.has(machine.id) ? 0 : gramsOf(downloadWh, machine) / Math.max(1, tokensLeft);
    return open
      .map((fit) => ({ fit, price: this.#prices.now(job, fit) + download(fit) }))
      .sort((a, b) => bySuspicion(a.fit, b.fit) || a.price - b.price || a.fit.microPerToken - b.fit.microPerToken)
      .map(({ fit }) => fit);
  }

  /** Takes free islands in the given order. @returns whether the job has `wanted` */
  #takeFree(claim: Claim, ranked: readonly Fit[], wanted: number): boolean {
    for (const fit of ranked)
      while (claim.islands.length < wanted && this.#usersOf(fit).length < fit.machine.islands) this.#take(claim, fit);
    return claim.islands.length >= wanted;
  }

  /** Takes free islands, then spare ones, and then those that other jobs need. @returns whether the job has `wanted` */
  #fill(claim: Claim, ranked: readonly Fit[], wanted: number, mayPreempt: boolean): boolean {
    if (claim.islands.length === 0 && claim.job.mayStart?.(this.#placed) === false) return false;
    if (this.#takeFree(claim, ranked, wanted)) return true;
    const rankOf = (user: Claim, fit: Fit): number =>
      isSpareFor(claim, user, fit) ? -1 : mayPreempt ? this.#victimRank(claim, user) : Number.POSITIVE_INFINITY;
    // If possible, a job keeps its first island, which has loaded the model.
    const isKept = (user: Claim, { machine }: Fit): boolean => hasSpare(user) && user.islands[0]!.machine === machine;
    const victims = ranked
      .flatMap((fit) => this.#usersOf(fit).map((user) => ({ fit, user, rank: rankOf(user, fit) })))
      .filter(({ rank }) => rank < Number.POSITIVE_INFINITY)
      .sort((a, b) => a.rank - b.rank || Number(isKept(a.user, a.fit)) - Number(isKept(b.user, b.fit)));
    if (claim.islands.length + victims.length < wanted) return false;
    for (const { fit, user } of victims) {
      const held = user.islands.find(({ machine }) => machine === fit.machine);
      if (claim.islands.length >= wanted || held === undefined || rankOf(user, fit) === Number.POSITIVE_INFINITY)
        continue;
      this.#give(user, held);
      this.#takeFree(claim, [fit], wanted);
      if (user.islands.length < user.job.minIslands) this.#release(user);
    }
    return this.#takeFree(claim, ranked, wanted);
  }

  /** The order in which jobs lose an island to `claim`; infinite if `user` keeps it. */
  #victimRank(claim: Claim, user: Claim): number {
    const never = Number.POSITIVE_INFINITY;
    if (user === claim || user.isOverdue || user.job.deadlineS === null) return never;
    if (claim.job.deadlineS === null && !claim.isOverdue) return never;
    if (!user.isUrgent && user.job.mayMove) return user.pace;
    if (claim.islands.length >= claim.job.minIslands) return never;
    if (user.islands.length > user.job.minIslands && user.job.mayMove) return 1;
    // The job that has trained the longest gives way, after a turn as long as the other's wait.
    const heldS = this.#nowS - Math.min(this.#nowS, ...user.job.holds.map(({ sinceS }) => sinceS));
    return claim.isOverdue && heldS >= MAX_STARVATION_S ? 2 + 1 / heldS : never;
  }

  #isSettling({ job, islands }: Claim): boolean {
    return islands.length >= job.minIslands && (job.deadlineS === null || this.#isNew(job) || !job.mayMove);
  }

  #isNew({ holds }: QueuedJob): boolean {
    return holds.some(({ sinceS }) => this.#nowS - sinceS < this.#tuning.minStayS);
  }

  #usersOf({ machine }: Fit): Claim[] {
    if (!this.#users.has(machine)) this.#users.set(machine, []);
    return this.#users.get(machine)!;
  }

  #take(claim: Claim, fit: Fit): void {
    claim.islands.push(fit);
    this.#placed.add(claim.job.id);
    this.#usersOf(fit).push(claim);
  }

  #give(claim: Claim, fit: Fit): void {
    const users = this.#usersOf(fit);
    claim.islands.splice(claim.islands.lastIndexOf(fit), 1);
    users.splice(users.indexOf(claim), 1);
    if (claim.islands.length === 0) this.#placed.delete(claim.job.id);
  }

  #release(claim: Claim): void {
    while (claim.islands.length > 0) this.#give(claim, claim.islands[0]!);
  }
}

/**
 * The latest deadline by which too much work is due: the feasibility test of earliest-deadline-first scheduling, with
 * room for the jobs that are still to come. A job's work counts in the time that all of its machines together would need.
 */
function congestedUntilS(claims: readonly Claim[], nowS: number, load: number, { maxBacklog }: Tuning): number {
  const maxShare = maxBacklog * (1 - load);
  const due = claims.filter(({ job, fits }) => job.deadlineS !== null && fits.length > 0);
  const fleetSpeeds = new Map<readonly Fit[], number>();
  let [workS, untilS] = [0, Number.NEGATIVE_INFINITY];
  for (const { job, fits } of due.sort((a, b) => a.job.deadlineS! - b.job.deadlineS!)) {
    if (!fleetSpeeds.has(fits)) fleetSpeeds.set(fits, meanFleetSpeed(fits));
    workS += job.tokensLeft / fleetSpeeds.get(fits)!;
    // The first job has no competitor, and its own margin decides, unless others are bound to arrive.
    if ((job !== due[0]!.job || load >= FULL_LOAD) && workS > maxShare * (job.deadlineS! - nowS))
      untilS = job.deadlineS!;
  }
  return untilS;
}

/** A job that waits for cleaner hours pauses in place. One that loses its machine is likely to move, and uploads its state. */
function pausedOnAfter(job: QueuedJob, { reason, nextS }: Decision, nowS: number): string | undefined {
  const { holds, fits, pausedOn, resumeWh } = job;
  if (!holds.some(({ isWorking }) => isWorking)) return pausedOn;
  const held = fits.find((fit) => isHeld(job, fit));
  if (reason !== 'cleaner-later' || holds.length > 1 || held === undefined || resumeWh === undefined) return undefined;
  // Outside its owner's hours, the machine could neither resume the job nor pass it on.
  const chance = held.chances?.[Math.floor(nextS! / HOUR_S) - Math.floor(nowS / HOUR_S)] ?? 1;
  return chance >= 0.5 ? held.machine.id : undefined;
}

const hasSpare = ({ job, islands }: Claim): boolean =>
  job.deadlineS === null && job.mayMove && islands.length > job.minIslands;

/** A job gives up neither its only working island, nor one on which the other job is likely to fail. */
function isSpareFor(claim: Claim, user: Claim, fit: Fit): boolean {
  if (!hasSpare(user) || (isSuspect(claim.job, fit) && !claim.isOverdue)) return false;
  const working = user.islands.filter(({ machine }) =>
    user.job.holds.some((hold) => hold.machine === machine.id && hold.isWorking),
  );
  return working.length !== 1 || working[0]!.machine !== fit.machine;
}

const isStateless = ({ holds }: QueuedJob, { machine }: Fit): boolean =>
  holds.some((hold) => hold.machine === machine.id && hold.isStateless === true);
