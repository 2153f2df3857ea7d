/**
 * Tells a broken machine from a crashing job, by the leases of the last day. A failure counts against the machine if
 * the machine admits it, the job then trains elsewhere, or unrelated jobs fail there too; otherwise against the job.
 */

import { isStalled, isSuspended, type MachineHealth } from '../../market/core/model/health.ts';
import type { Lease, Market } from '../../market/core/model/state.ts';
import { backoffS } from '../../util/backoff.ts';
import { count } from '../../util/format.ts';
import { sanitized } from '../../util/terminal-text.ts';
import type { JobRecord } from './job-record.ts';
import type { Benching } from './placer-memory.ts';

/** A machine is benched once it has failed this many jobs in a row that other machines could train. */
const MAX_FAILED_JOBS = 2;
/** While the other machines are busy, this many jobs of this many tenants suffice. One bad sweep does not. */
const MAX_UNTRIED = { jobs: 3, tenants: 2 };
/** The first and the longest time for which a machine is benched, and for which a job avoids a machine that it failed on. */
const BENCH_S = [600, 4 * 3_600] as const;
const RETRY_S = [60, 4 * 3_600] as const;
/** An assigned machine that does not bid is suspect after the first time, and taken from the job after the second. */
const [SUSPECT_AFTER_S, GIVE_UP_S] = [20, 90];
/** A stalled island that has trained may return with a round of work. */
const OUTAGE_S = 900;
/** How long a machine stays suspect, and a job avoids a machine that does not answer it, unless it renews its offer. */
const SILENT_S = 900;
/** A job fails after this many crashes without progress, once it has tried every machine that fits it, or five. */
const [MAX_CRASHES, MAX_TRIED] = [3, 5];
/** A job that has never trained fails once this many machines have refused its model. One alone may be faulty. */
const MAX_REFUSALS = 2;

/** A machine that was benched, and has had no job for this long, starts with a clean record. */
const FORGET_S = 15 * 86_400;

const HEALTHY: MachineHealth = { state: 'healthy', reason: null, untilS: null };

const isOpen = ({ life }: Lease): boolean => life.state !== 'closed';
const endS = (lease: Lease): number => (isOpen(lease) ? Number.POSITIVE_INFINITY : lease.life.sinceS);
const hasCrashed = ({ life }: Lease): boolean => life.state === 'closed' && life.end === 'closed-by-provider';
/** A pause by the owner's policy is no failure. */
const isStuck = (lease: Lease): boolean => isStalled(lease) && lease.health!.state !== 'paused';
const hasFailed = (lease: Lease): boolean =>
  hasCrashed(lease) ||
  (lease.life.state === 'closed' && lease.life.end !== 'access-revoked' && lease.tokens === 0 && isStuck(lease));

/** When one of the leases was last known to work. */
const workedS = (leases: readonly Lease[]): number =>
  Math.max(...leases.filter(({ tokens }) => tokens > 0).map((each) => (hasFailed(each) ? each.beganS : endS(each))));

/** The failed leases since the last one that worked, oldest first. */
function failuresIn(leases: readonly Lease[]): readonly Lease[] {
  const sinceS = workedS(leases);
  return leases.filter((lease) => hasFailed(lease) && endS(lease) > sinceS).sort((a, b) => endS(a) - endS(b));
}

/** Without the island's own error, which may quote a tenant's data. */
const kindOf = (lease: Lease): string =>
  hasCrashed(lease)
    ? 'The training process kept crashing.'
    : 'The training process did not start, or could not reach the server.';
const causeOf = (lease: Lease): string => sanitized(lease.fault?.what ?? kindOf(lease));

export interface JobHealth {
  /** The machines that the job must not use now, and until when. */
  readonly avoided: ReadonlyMap<string, number>;
  readonly suspects: ReadonlySet<string>;
  /** The failures since the job last trained that may be its own, and a sentence on them. */
  readonly failures: number;
  readonly what: string | undefined;
  /** The last of those failures that was a crash, and not an island that never started. */
  readonly crashedLease: string | undefined;
  readonly isHopeless: boolean;
}

/** An assigned machine that has not worked for its job from `sinceS` to `seenS`. */
interface Silence {
  readonly account: string;
  readonly provider: string;
  readonly sinceS: number;
  readonly seenS: number;
  readonly isSuspect: boolean;
  readonly isGivenUp: boolean;
}

export class FleetHealth {
  /** Only the leases of the server's own jobs count, since any other tenant could report a rival's island as stalled. */
  readonly accounts = new Set<string>();
  /** The last benching of each machine that has not trained since. It outlasts the market's record of the leases. */
  readonly benchings = new Map<string, Benching>();
  #machines = new Map<string, MachineHealth>();
  /** By machine: failures up to this time no longer bench it. */
  readonly #clearedS = new Map<string, number>();
  #offeredSpeeds = new Map<string, number>();
  /** By account and machine. */
  readonly #silent = new Map<string, Silence>();
  #suspects = new Set<string>();
  #observedS = 0;

  of(provider: string): MachineHealth {
    return this.#machines.get(provider) ?? HEALTHY;
  }

  /** Ends a benching, after the machine was repaired. */
  clear(provider: string): void {
    this.benchings.delete(provider);
    if (this.#machines.delete(provider)) this.#clearedS.set(provider, this.#observedS);
  }

  leasesOf(market: Market, provider: string): readonly Lease[] {
    return market.leases.of(provider).filter(({ tenant }) => this.accounts.has(tenant));
  }

  observe(market: Market, running: readonly JobRecord[], nowS: number): void {
    for (const account of this.accounts) if (market.leases.of(account).length === 0) this.accounts.delete(account);
    for (const { account } of running) this.accounts.add(account);
    for (const [key, { failedS }] of this.benchings)
      if (nowS - failedS > FORGET_S || workedS(this.leasesOf(market, key)) >= failedS) this.benchings.delete(key);
    const providers = new Set([
      ...this.benchings.keys(),
      ...[...this.accounts].flatMap((account) => market.leases.of(account).map(({ provider }) => provider)),
    ]);
    // Each process measures its speed anew, so another speed means that the owner has restarted the provider.
    const speeds = [...providers].map(
      (key) => [key, market.offers.get(key)?.terms.flopPerS ?? this.#offeredSpeeds.get(key) ?? 0] as const,
    );
    for (const [key, speed] of speeds)
      if (this.of(key).state === 'benched' && speed !== this.#offeredSpeeds.get(key)) this.clear(key);
    this.#offeredSpeeds = new Map(speeds);
    this.#machines = new Map([...providers].map((key) => [key, this.#judge(market, key, running, nowS)]));
    for (const { account } of running) this.#watch(market, account, nowS);
    this.#suspects = new Set([...providers].filter((key) => this.of(key).untilS !== null));
    for (const [key, { provider, isSuspect, seenS }] of this.#silent) {
      if (nowS - seenS > SILENT_S || (market.offers.get(provider)?.updatedS ?? 0) > seenS) this.#silent.delete(key);
      else if (isSuspect && !market.leases.of(provider).some(({ beganS }) => beganS > seenS))
        this.#suspects.add(provider);
    }
    this.#observedS = nowS;
  }

  /** @param fitting the machines that meet the job's requirements */
  ofJob(
    market: Market,
    { account, assignedAtS, progress }: JobRecord,
    fitting: readonly string[],
    nowS: number,
  ): JobHealth {
    const leases = market.leases.of(account);
    const [avoided, suspects] = [new Map<string, number>(), new Set(this.#suspects)];
    for (const each of this.#silent.values())
      if (each.account === account && each.isGivenUp) avoided.set(each.provider, each.seenS + SILENT_S);
    for (const [provider, own] of Map.groupBy(leases, (lease) => lease.provider)) {
      const failed = failuresIn(own);
      const retryS = failed.length === 0 ? 0 : endS(failed.at(-1)!) + backoffS(failed.length - 1, ...RETRY_S);
      if (retryS > nowS) avoided.set(provider, retryS);
      // The job's agent accepts no further bid of a provider whose work failed verification, or was suspended.
      if (own.some((lease) => lease.rejected !== undefined || isSuspended(lease)))
        avoided.set(provider, Number.POSITIVE_INFINITY);
      // A machine that was benched stays suspect until it trains, so that no healthy machine idles while it fails again.
      const isTrusted = (lease: Lease): boolean =>
        this.benchings.has(provider) ? lease.health?.state === 'ready' : !isStalled(lease);
      if (own.some((lease) => isOpen(lease) && isTrusted(lease))) suspects.delete(provider);
      else if (failed.length > 0) suspects.add(provider);
    }
    const failed = failuresIn(leases).filter(
      ({ fault, provider }) => fault?.isOfMachine !== true && this.of(provider).untilS === null,
    );
    const last = failed.at(-1);
    const crashes = failed.filter((lease) => hasCrashed(lease) && lease.beganS >= assignedAtS);
    const tried = new Set(crashes.map(({ provider }) => provider));
    const hasTriedAll =
      tried.size >= MAX_TRIED || fitting.every((key) => tried.has(key) || this.of(key).untilS !== null);
    // A single machine may be the broken part, unless it has trained another job in between.
    const isConfirmed = (): boolean =>
      tried.size > 1 ||
      this.leasesOf(market, crashes[0]!.provider).some(
        ({ tokens, beganS }) => tokens > 0 && beganS >= endS(crashes[0]!),
      );
    const refusing = new Set(crashes.filter(({ fault }) => fault?.isOfModel).map(({ provider }) => provider));
    const isRefused =
      refusing.size >= MAX_REFUSALS && progress.step === 0 && leases.every(({ tokens }) => tokens === 0);
    const machines = count(new Set(failed.map(({ provider }) => provider)).size, 'machine');
    return {
      ...{ avoided, suspects, failures: failed.length },
      what: last && `The job failed ${count(failed.length, 'time')} on ${machines}. ${causeOf(last)}`,
      crashedLease: failed.findLast(hasCrashed)?.id,
      isHopeless: isRefused || (crashes.length >= MAX_CRASHES && hasTriedAll && !leases.some(isOpen) && isConfirmed()),
    };
  }

  #judge(market: Market, provider: string, running: readonly JobRecord[], nowS: number): MachineHealth {
    const failed = failuresIn(this.leasesOf(market, provider)).filter(
      (lease) => endS(lease) > (this.#clearedS.get(provider) ?? 0),
    );
    const elsewhere = ({ tenant }: Lease): readonly Lease[] =>
      market.leases.of(tenant).filter((each) => each.provider !== provider);
    const failedOnlyHere = failed.filter((lease) => !elsewhere(lease).some(hasFailed));
    const untried = running.filter(({ account }) => failedOnlyHere.some(({ tenant }) => tenant === account));
    const failsAll =
      untried.length >= MAX_UNTRIED.jobs &&
      new Set(untried.map(({ tenant }) => tenant)).size >= MAX_UNTRIED.tenants &&
      running.some(({ account }) => market.leases.of(account).some((lease) => isOpen(lease) && lease.tokens > 0));
    const blamed = failed.filter(
      (lease) =>
        lease.fault?.isOfMachine ||
        (failsAll && failedOnlyHere.includes(lease)) ||
        elsewhere(lease).some((each) => each.tokens > 0 && !hasFailed(each) && endS(each) >= endS(lease)),
    );
    const last = blamed.at(-1) ?? failedOnlyHere.at(-1);
    const before = this.benchings.get(provider);
    if (before !== undefined) {
      // Further failures count at once. Waiting for their jobs to train elsewhere would feed it the whole queue.
      const again = failed.findLast((lease) => blamed.includes(lease) || failedOnlyHere.includes(lease));
      if (again === undefined || endS(again) <= before.failedS) return this.#bench(provider, before, nowS);
      const reason = again.fault?.isOfMachine === true ? causeOf(again) : `It failed again. ${kindOf(again)}`;
      return this.#bench(provider, { reason, strikes: before.strikes + 1, failedS: endS(again) }, nowS);
    }
    if (last === undefined) return HEALTHY;
    const isAdmitted = last.fault?.isOfMachine === true;
    const jobs = new Set(blamed.map(({ tenant }) => tenant)).size;
    const strikes = isAdmitted ? blamed.length - 1 : jobs - MAX_FAILED_JOBS;
    if (strikes < 0)
      return {
        state: 'failing',
        reason: `Its last job failed, which may be the job's fault. ${kindOf(last)}`,
        untilS: null,
      };
    const reason = isAdmitted
      ? causeOf(last)
      : `It failed ${jobs} jobs in a row that ${failsAll ? 'failed nowhere else' : 'other machines could train'}. ${kindOf(last)}`;
    return this.#bench(provider, { reason, strikes, failedS: endS(failed.at(-1)!) }, nowS);
  }

  #bench(provider: string, benching: Benching, nowS: number): MachineHealth {
    this.benchings.set(provider, benching);
    const untilS = benching.failedS + backoffS(benching.strikes, ...BENCH_S);
    return { state: nowS < untilS ? 'benched' : 'failing', reason: benching.reason, untilS };
  }

  /** Times the machines that a job's order names, and that do not work for it although they could. */
  #watch(market: Market, account: string, nowS: number): void {
    const order = market.orders.of(account).find(({ life }) => life.state !== 'closed');
    for (const provider of new Set(order?.wants.providers)) {
      const key = `${account} ${provider}`;
      const leases = market.leases.of(provider).filter((lease) => isOpen(lease) && lease.beganS <= nowS);
      const own = leases.filter(({ tenant }) => tenant === account);
      const leased = leases.reduce((sum, { islands }) => sum + islands, 0);
      const isHandingOver = own.length === 0 && leased >= (market.offers.get(provider)?.terms.islands ?? 0);
      const before = this.#silent.get(key);
      this.#silent.delete(key);
      if (isHandingOver || !own.every(isStalled)) continue;
      const sinceS = before?.seenS === this.#observedS ? before.sinceS : nowS;
      const hasBid = market.bids.of(provider).some(({ life }) => life.state === 'open');
      // A stalled lease has had its timeout already.
      const isSuspect = own.length > 0 || (!hasBid && nowS - sinceS >= SUSPECT_AFTER_S);
      const isGivenUp =
        own.every(isStuck) && nowS - sinceS >= (own.some(({ tokens }) => tokens > 0) ? OUTAGE_S : GIVE_UP_S);
      this.#silent.set(key, { account, provider, sinceS, seenS: nowS, isSuspect, isGivenUp });
    }
  }
}
