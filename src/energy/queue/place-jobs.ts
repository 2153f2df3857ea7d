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
import { Allocation } from './allocation.ts';
import { type Claim, claimOf, congestedUntilS } from './claims.ts';
import { HOUR_S, OUTLOOK_HOURS } from './outlook.ts';
import { type Fit, isHeld, isSuspect, type QueuedJob } from './supply.ts';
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

class Round {
  readonly #nowS: number;
  readonly #tuning: Tuning;
  readonly #claims: readonly Claim[];
  readonly #prices: TokenPrices;
  /** Jobs whose deadline is no later than this must not wait, or the fleet would fall behind. */
  readonly #congestedUntilS: number;
  readonly #allocation: Allocation;

  constructor(jobs: readonly QueuedJob[], nowS: number, load: number, tuning: Tuning) {
    this.#nowS = nowS;
    this.#tuning = tuning;
    this.#claims = jobs.map((job) => claimOf(job, nowS, tuning));
    const demand = this.#claims.reduce((sum, { job, fits }) => sum + (fits.length > 0 ? job.minIslands : 0), 0);
    this.#prices = new TokenPrices(nowS, tuning, demand);
    this.#congestedUntilS = congestedUntilS(this.#claims, nowS, load, tuning);
    this.#allocation = new Allocation(this.#claims, nowS);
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

  /** Gives a job that cannot wait its first islands: the cleanest that are fast enough, or else the fastest. */
  #serve(claim: Claim): void {
    const { minIslands } = claim.job;
    const neededPerS = (this.#tuning.margin * claim.neededPerS) / minIslands;
    // Further islands that the job has already are reviewed by `#speedUp`.
    if (claim.islands.length > minIslands || this.#isSettling(claim)) return;
    this.#allocation.release(claim);
    const slowness = ({ tokensPerS }: Fit): number => Math.max(0, neededPerS - tokensPerS);
    const ranked = this.#ranked(claim).sort((a, b) => slowness(a) - slowness(b));
    if (!this.#allocation.fill(claim, ranked, minIslands, true)) this.#allocation.release(claim);
  }

  #spread(claim: Claim): void {
    if (claim.islands.length > 0) this.#allocation.takeFree(claim, this.#ranked(claim), claim.job.maxIslands);
  }

  #replaceSuspects(claim: Claim): void {
    for (const held of claim.islands.filter((fit) => isSuspect(claim.job, fit))) {
      const sound = this.#ranked(claim).filter((fit) => !isSuspect(claim.job, fit));
      if (this.#allocation.takeFree(claim, sound, claim.islands.length + 1)) this.#allocation.give(claim, held);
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
      this.#allocation.give(claim, claim.islands.at(-1)!);
    if (claim.islands.length === 0) return;
    for (const fit of this.#ranked(claim).sort((a, b) => b.tokensPerS - a.tokensPerS))
      while (
        claim.islands.length < job.maxIslands &&
        speedOf(claim.islands) < wantedPerS &&
        speedOf([...claim.islands, fit]) - speedOf(claim.islands) >= MIN_GAIN * fit.tokensPerS &&
        this.#allocation.fill(claim, [fit], claim.islands.length + 1, true)
      );
  }

  #placeOrWait(claim: Claim): Partial<Decision> {
    const { job } = claim;
    if (this.#isSettling(claim)) return { reason: 'stays' };
    // Only a job that cannot wait leaves its optimizer state behind.
    if (job.isStateAsleep === true && claim.islands.length === 0) return { reason: 'asleep' };
    this.#allocation.release(claim);
    if (!this.#allocation.fill(claim, this.#ranked(claim), job.minIslands, false)) {
      this.#allocation.release(claim);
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
    this.#allocation.release(claim);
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
        this.#allocation.give(claim, held);
        const ranked = this.#ranked(claim).filter(({ tokensPerS }) => !isUrgent || tokensPerS >= held.tokensPerS);
        this.#allocation.fill(claim, ranked, claim.islands.length + 1, false);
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

  #isSettling({ job, islands }: Claim): boolean {
    return islands.length >= job.minIslands && (job.deadlineS === null || this.#isNew(job) || !job.mayMove);
  }

  #isNew({ holds }: QueuedJob): boolean {
    return holds.some(({ sinceS }) => this.#nowS - sinceS < this.#tuning.minStayS);
  }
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

const isStateless = ({ holds }: QueuedJob, { machine }: Fit): boolean =>
  holds.some((hold) => hold.machine === machine.id && hold.isStateless === true);
