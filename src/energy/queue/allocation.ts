import { type Claim, MAX_STARVATION_S } from './claims.ts';
import { type Fit, isSuspect, type Machine } from './supply.ts';

/** Which job has which island during one round of decisions, and who gives way to whom. */
export class Allocation {
  readonly #nowS: number;
  /** The jobs on each machine's islands. */
  readonly #users = new Map<Machine, Claim[]>();
  readonly #placed = new Set<string>();

  /** Each job begins with the open machines that it holds. */
  constructor(claims: readonly Claim[], nowS: number) {
    this.#nowS = nowS;
    for (const claim of claims)
      for (const { machine } of claim.job.holds) {
        const fit = claim.fits.find((each) => each.machine.id === machine);
        if (fit?.isOpen && this.#usersOf(fit).length < fit.machine.islands) this.#take(claim, fit);
      }
  }

  /** Takes free islands in the given order. @returns whether the job has `wanted` */
  takeFree(claim: Claim, ranked: readonly Fit[], wanted: number): boolean {
    for (const fit of ranked)
      while (claim.islands.length < wanted && this.#usersOf(fit).length < fit.machine.islands) this.#take(claim, fit);
    return claim.islands.length >= wanted;
  }

  /** Takes free islands, then spare ones, and then those that other jobs need. @returns whether the job has `wanted` */
  fill(claim: Claim, ranked: readonly Fit[], wanted: number, mayPreempt: boolean): boolean {
    if (claim.islands.length === 0 && claim.job.mayStart?.(this.#placed) === false) return false;
    if (this.takeFree(claim, ranked, wanted)) return true;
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
      this.give(user, held);
      this.takeFree(claim, [fit], wanted);
      if (user.islands.length < user.job.minIslands) this.release(user);
    }
    return this.takeFree(claim, ranked, wanted);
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

  #usersOf({ machine }: Fit): Claim[] {
    if (!this.#users.has(machine)) this.#users.set(machine, []);
    return this.#users.get(machine)!;
  }

  #take(claim: Claim, fit: Fit): void {
    claim.islands.push(fit);
    this.#placed.add(claim.job.id);
    this.#usersOf(fit).push(claim);
  }

  give(claim: Claim, fit: Fit): void {
    const users = this.#usersOf(fit);
    claim.islands.splice(claim.islands.lastIndexOf(fit), 1);
    users.splice(users.indexOf(claim), 1);
    if (claim.islands.length === 0) this.#placed.delete(claim.job.id);
  }

  release(claim: Claim): void {
    while (claim.islands.length > 0) this.give(claim, claim.islands[0]!);
  }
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
