import { copyFileSync, existsSync, globSync, readdirSync, rmSync, statSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as wait } from 'node:timers/promises';
import { RECEIPTS_FILE } from '../../../coordinator/report/receipts-file.ts';
import { BaseCache, baseCacheFolder } from '../../../island/node/storage/base-cache.ts';
import { orUndefined } from '../../../util/attempt.ts';
import { HelioError } from '../../../util/errors.ts';
import { makeFolder } from '../../../util/files.ts';
import { stateFolder } from '../../../util/state-folder.ts';
import { sanitized } from '../../../util/terminal-text.ts';
import { formatCredits } from '../../core/ledger/money.ts';
import type { LeaseFault, MachineHealth } from '../../core/model/health.ts';
import type { LeaseEnd } from '../../core/model/lifecycles.ts';
import type { OfferTerms } from '../../core/model/terms.ts';
import type { LeaseView, MachinePlan, ParticipantView } from '../../server/schema.ts';
import { leasedIslandName } from '../island-names.ts';
import { describeUnpaid } from '../lease-text.ts';
import { Bidder, type BidderOptions } from './bidder.ts';
import { Enrollment, type EnrollmentOptions } from './enrollment.ts';
import { crashFault, diskFault } from './lease-fault.ts';
import { LeasedIsland, type StartIsland } from './leased-island.ts';
import { isPausedJob, PausedJobs, type PausedJobsOptions } from './paused-jobs.ts';
import { publishedOffer } from './published-offer.ts';

export interface ProviderOptions extends BidderOptions, EnrollmentOptions, Pick<PausedJobsOptions, 'openLink'> {
  /** The home's name, used as the prefix of island names. */
  readonly name: string;
  /** The current offer, which changes with the solar forecast. Undefined if nothing is available in the coming days. */
  readonly offer: () => OfferTerms | undefined;
  /** Brings the offer's rates up to date, for example after a sleep. Awaited before each offer; never rejects. */
  readonly refresh?: () => Promise<void>;
  /** Receives each plan of a community server. */
  readonly onPlan?: (plan: MachinePlan) => void;
  /** Receives the error of an outage or of a failed retry, and undefined once a request succeeds again. */
  readonly onProblem?: (problem: HelioError | undefined) => void;
  /** Unix time until which the energy policy pauses despite the offer; undefined if training or about to. */
  readonly restsUntilS?: () => number | undefined;
  /** Holds the receipts of ended leases. Without it, they are deleted with the leases' state. */
  readonly receiptsFolder?: string;
  /** Holds the state of leased islands. */
  readonly folder: string;
  readonly startIsland: StartIsland;
  /** On abort, the agent stops bidding and exits once its notice period has passed. */
  readonly signal: AbortSignal;
}

/** Endings of a lease after which the run continues, and its tenant still wants the island's last steps. */
const PAID_ENDINGS: ReadonlySet<string> = new Set<LeaseEnd>(['hours-over', 'reclaimed', 'replaced']);
const OFFER_INTERVAL_MS = 900_000;
const RETRY_DELAY_MS = 5_000;
const REPORT_INTERVAL_MS = 2_000;
/** A longer gap on the wall clock was spent asleep. */
const SLEPT_MS = 120_000;
/** Several long polls. An older plan is from before a sleep or an outage. */
const PLAN_VALID_MS = 30_000;
/** The folder of a lease that the market no longer lists is deleted after this long without a change. */
const ABANDONED_MS = 2 * 86_400_000;

/** A provider's agent: publishes the offer, bids by its rules, and runs each lease's islands. It only dials out. */
export class Provider {
  readonly #options: ProviderOptions;
  readonly #islands = new Map<string, readonly LeasedIsland[]>();
  readonly #bidder: Bidder;
  readonly #enrollment: Enrollment;
  readonly #paused: PausedJobs;
  /** The latest answer of the market, and the wall-clock time at which it was requested. */
  #heard: { readonly plan: ParticipantView['plan']; readonly askedMs: number } | undefined;
  /** The offer last sent, as JSON. */
  #offered = '';
  #offeredMs = Number.NEGATIVE_INFINITY;
  /** Whether the market has listed this machine's offer, and since then another's under the same key. */
  #listing: 'none' | 'own' | 'shared' = 'none';
  /** The machine is not on offer until this time. */
  #pausedUntilS = 0;
  #isLeaving = false;
  #isCommitted = false;
  /** Undefined unless the market has a scheduler, which also takes the reason for a closed lease. */
  #health: MachineHealth | undefined;
  /** When the provider's notice period to its tenants ends; set once the agent is asked to stop. */
  #leavesAtS = 0;
  /** Aborted when an island exits. Its last receipts, or its restart, must not wait for the next report. */
  #exit = new AbortController();

  constructor(options: ProviderOptions) {
    this.#options = options;
    this.#bidder = new Bidder(options);
    this.#enrollment = new Enrollment(options);
    this.#paused = new PausedJobs(options);
  }

  /** Runs until the signal is aborted and the last lease has ended. Throws only if the offer is invalid. */
  async run(): Promise<void> {
    const { client, signal, say, rules } = this.#options;
    let version: string | undefined;
    let poll: Promise<ParticipantView | undefined> | undefined;
    let problem: HelioError | undefined;
    let isTidy = false;
    let [askedMs, loopedMs] = [0, Date.now()];
    const noteLeaving = (): void => {
      this.#leavesAtS = Date.now() / 1000 + rules.noticeS;
    };
    signal.addEventListener('abort', noteLeaving);
    try {
      while (!(this.#isLeaving && this.#islands.size === 0)) {
        orUndefined(() => new BaseCache(baseCacheFolder(stateFolder(process.env))).removePrivate());
        try {
          // After a sleep, the pending poll's connection is dead, and the market has dropped the offer.
          if (Math.abs(Date.now() - loopedMs) > SLEPT_MS) {
            poll?.catch(() => {});
            poll = version = undefined;
            this.#offeredMs = Number.NEGATIVE_INFINITY;
          }
          loopedMs = Date.now();
          if (!signal.aborted) await this.#offer();
          else if (!this.#isLeaving) await this.#leave(await client.mine());
          if (poll === undefined) askedMs = Date.now();
          poll ??= signal.aborted ? client.mine(version) : client.news(version, signal);
          await this.#withdrawIfPaused();
          // Submit receipts while the long poll is pending.
          const mine = await Promise.race([poll, this.#reportDue()]);
          if (mine === 'later') {
            this.#exit = new AbortController();
            const islands = [...this.#islands.values()].flat();
            await this.#report(islands);
            // Other jobs may wait for this machine, so a crash is handled before the long poll ends.
            if (this.#health !== undefined && islands.some(({ hasCrashed }) => hasCrashed)) poll = version = undefined;
          } else {
            poll = undefined;
            if (mine === undefined) continue;
            if (!isTidy) this.#deleteAbandoned(mine);
            isTidy = true;
            version = (await this.#follow(mine)) ? undefined : mine.version;
            this.#heard = { plan: mine.plan, askedMs };
            if (problem?.code === 'HELIO-4002') say('the market is reachable again');
            if (problem !== undefined) this.#options.onProblem?.(undefined);
            problem = undefined;
          }
        } catch (error) {
          // Only an answer ends an outage, and a poll without a version gets one at once.
          poll = version = undefined;
          // Only the owner can fix an invalid offer. Outages, faults of the market and lost races pass.
          const isInvalidOffer = error instanceof HelioError && error.code === 'HELIO-7001' && this.#offered === '';
          if (!(error instanceof HelioError) || isInvalidOffer) throw error;
          if (problem?.code !== error.code) say(`${error.what} Running jobs continue; retrying`);
          // A single refusal, such as a lost race for a lease, is no problem for the owner.
          if (error.code === 'HELIO-4002' || problem !== undefined) this.#options.onProblem?.(error);
          problem = error;
          // The market cannot be notified, so keep training for the agreed notice period and then exit.
          if (signal.aborted && (this.#islands.size === 0 || Date.now() / 1000 >= this.#leavesAtS)) return;
          await (signal.aborted
            ? wait(RETRY_DELAY_MS / 5)
            : wait(RETRY_DELAY_MS, undefined, { signal }).catch(() => {}));
        }
      }
    } finally {
      signal.removeEventListener('abort', noteLeaving);
      await Promise.all([...this.#islands.values()].flat().map((island) => island.stop()));
    }
  }

  async #reportDue(): Promise<'later'> {
    await wait(REPORT_INTERVAL_MS, undefined, { signal: this.#exit.signal }).catch(() => {});
    return 'later';
  }

  /** Whether the machine has a lease or an open bid, and so must stay reachable. */
  get hasWork(): boolean {
    return this.#isCommitted || this.#islands.size > 0 || this.#paused.isUploading;
  }

  /**
   * When the server wants this machine awake again, on this machine's clock.
   * @returns null while the server needs the machine; undefined without a current plan
   */
  get wakeAtMs(): number | null | undefined {
    const { plan, askedMs = 0 } = this.#heard ?? {};
    if (plan === undefined || Math.abs(Date.now() - askedMs) > PLAN_VALID_MS) return undefined;
    // The server has yet to see a new rate.
    if (JSON.stringify(this.#terms) !== this.#offered) return null;
    return plan.wakeAtS === null ? null : 1000 * (plan.wakeAtS - this.#options.client.skewS);
  }

  get #terms(): OfferTerms | null {
    const { offer, client } = this.#options;
    return publishedOffer(offer(), Date.now() / 1000 < this.#pausedUntilS ? this.#pausedUntilS : 0, client.skewS);
  }

  /** Publishes the offer when it changes, and renews it regularly. */
  async #offer(): Promise<void> {
    await this.#options.refresh?.();
    await this.#enrollment.redeem();
    const offer = this.#terms;
    const text = JSON.stringify(offer);
    if (text === this.#offered && performance.now() - this.#offeredMs < OFFER_INTERVAL_MS) return;
    await this.#options.client.send({ kind: 'offer', offer, showsAdmission: true });
    this.#offered = text;
    this.#offeredMs = performance.now();
  }

  async #leave(mine: ParticipantView): Promise<void> {
    const { say, rules } = this.#options;
    if ((await this.#withdraw(mine)) > 0)
      say(
        `tenants were notified; training continues for the agreed ${rules.noticeS} s. Press Ctrl-C again to stop now`,
      );
    this.#isLeaving = true;
  }

  /** Withdraws the offer and gives notice on all open leases. Returns the number of those leases. */
  async #withdraw({ leases, key }: ParticipantView): Promise<number> {
    const { client } = this.#options;
    await client.send({ kind: 'offer', offer: null });
    const own = leases.filter(
      ({ provider, standing, reclaimedAtS }) =>
        provider === key && standing.state !== 'closed' && reclaimedAtS === null,
    );
    for (const { id } of own) await client.send({ kind: 'reclaim', lease: id });
    return own.length;
  }

  /** Gives notice when the energy policy pauses the machine, so that tenants can replace its islands. */
  async #withdrawIfPaused(): Promise<void> {
    const { restsUntilS, client, say } = this.#options;
    if (this.#islands.size === 0 || this.#isLeaving || Date.now() / 1000 < this.#pausedUntilS) return;
    const untilS = restsUntilS?.();
    if (untilS === undefined) return;
    this.#pausedUntilS = untilS;
    this.#offeredMs = Number.NEGATIVE_INFINITY;
    if ((await this.#withdraw(await client.mine())) > 0)
      say(
        `this home's energy policy has paused training; tenants were notified. The offer resumes no earlier than ${clockOf(untilS)}`,
        'market-progress',
      );
  }

  /** Applies the market's state. Returns true if it should be polled again immediately. */
  async #follow(mine: ParticipantView): Promise<boolean> {
    this.#enrollment.follow(mine);
    const own = mine.leases.filter(({ provider }) => provider === mine.key);
    this.#isCommitted =
      own.some(({ standing }) => standing.state !== 'closed') ||
      mine.bids.some(({ provider, standing }) => provider === mine.key && standing.state === 'open');
    // The market removed the offer after a heartbeat timeout.
    const terms = this.#terms;
    if (mine.offer === null && terms !== null) this.#offeredMs = Number.NEGATIVE_INFINITY;
    if (mine.offer !== null && terms !== null) this.#noticeCopy(mine.offer, terms);
    this.#noteHealth(mine.health);
    let isBusy = false;
    // A job's next lease takes over the state that its last one has left.
    const isResumed = ({ tenant, standing }: LeaseView): boolean =>
      standing.reason === 'closed-by-tenant' &&
      own.some((next) => next.tenant === tenant && next.standing.state !== 'closed');
    for (const lease of own.toSorted((a, b) => Number(isResumed(b)) - Number(isResumed(a))))
      if (await this.#followLease(lease)) isBusy = true;
    if (mine.plan !== undefined) {
      this.#paused.follow(mine.plan.keeps, mine.plan.delivers);
      this.#options.onPlan?.(mine.plan);
    }
    // The market has pruned these leases.
    for (const id of this.#islands.keys())
      if (!own.some((lease) => lease.id === id)) await this.#end(id, 'it has ended');
    if (!this.#isLeaving && terms !== null && Date.now() / 1000 >= this.#pausedUntilS)
      await this.#bidder.bid(mine, terms);
    return isBusy;
  }

  #noteHealth(health: MachineHealth | undefined): void {
    const { say, client } = this.#options;
    const wasBenched = this.#health?.state === 'benched';
    this.#health = health;
    if (health?.state === 'benched' && !wasBenched)
      say(
        `the server has benched this machine, and gives it no jobs until ${clockOf((health.untilS ?? 0) - client.skewS)}. ${sanitized(health.reason ?? '')} Check it with \`heliotrope doctor\`; restarting \`provide\` ends the wait`,
      );
    if (health?.state !== 'benched' && wasBenched) say('the server gives this machine jobs again');
  }

  /** Why the lease's islands should not be started again. */
  #faultOf(islands: readonly LeasedIsland[]): LeaseFault | undefined {
    if (islands.some(({ isRunning }) => isRunning)) return undefined;
    const isHopeless = islands.every((each) => each.isHopeless || (this.#health !== undefined && each.isCrashLooping));
    return diskFault(this.#options.folder) ?? (isHopeless ? crashFault(islands[0]!.lastCrash) : undefined);
  }

  /** Each process measures its speed once, so an offer with another speed comes from another process. */
  #noticeCopy(listed: OfferTerms, own: OfferTerms): void {
    if (this.#listing === 'none' && listed.flopPerS === own.flopPerS) this.#listing = 'own';
    if (this.#listing !== 'own' || listed.flopPerS === own.flopPerS) return;
    this.#listing = 'shared';
    this.#options.say(
      "another machine uses this provider's key, so the two count as one and compete for its leases. On the copy, stop `provide`, delete market.key and the folder leases in its state folder, and start it again",
    );
  }

  /** A long outage, or a restore from a backup, leaves the checkpoints of leases that the market has forgotten. */
  #deleteAbandoned({ leases, health }: ParticipantView): void {
    const { folder } = this.#options;
    for (const id of existsSync(folder) ? readdirSync(folder) : []) {
      // A community server says which paused jobs it still needs.
      if (health !== undefined && isPausedJob(id)) continue;
      const changedMs = statSync(path.join(folder, id, '1'), { throwIfNoEntry: false })?.mtimeMs ?? Date.now();
      if (Date.now() - changedMs > ABANDONED_MS && !leases.some((lease) => lease.id === id)) this.#deleteState(id);
    }
  }

  async #followLease(lease: LeaseView): Promise<boolean> {
    const { say, client } = this.#options;
    const { id, standing, islands, run, beganS } = lease;
    let known = this.#islands.get(id);
    const isOver = standing.state === 'closed';
    if (known === undefined) {
      // A lease that ended while this agent was down may have unsubmitted receipts.
      if (isOver ? !existsSync(this.#folderOf(id)) : beganS > client.nowS()) return false;
      if (!isOver)
        say(
          `lease ${id}: ${islands === 1 ? 'an island starts' : `${islands} islands start`} for the run ${run.id}`,
          'market-progress',
        );
      this.#bidder.noteLease(lease);
      if (!isOver) this.#paused.restore(lease.tenant, path.join(this.#folderOf(id), '1'));
      known = this.#newIslands(lease);
      this.#islands.set(id, known);
    }
    const fault = standing.state === 'active' ? this.#faultOf(known) : undefined;
    // Islands stop, keeping their state, while the tenant has no credits.
    if (standing.state === 'active' && fault === undefined)
      for (const island of known) island.run(() => this.#exit.abort());
    else if (isOver && PAID_ENDINGS.has(standing.reason))
      await Promise.all(known.map((island) => island.finish(this.#options.signal)));
    else await Promise.all(known.map((island) => island.stop()));
    if (await this.#report(known)) return true;
    if (standing.reason === 'never-joined') this.#bidder.noteFailure(lease);
    const bill = [`Billed: ${formatCredits(lease.billedMicro)} credits`, describeUnpaid(lease)]
      .filter(Boolean)
      .join('; ');
    if (isOver) await this.#end(id, `${standing.next?.what ?? ''} ${bill}`);
    else if (fault !== undefined) {
      // The island's log is deleted with the lease, so its end is repeated here.
      const output = sanitized(known[0]!.lastCrash?.output ?? '');
      say(
        fault.isOfMachine
          ? `lease ${id}: this machine cannot train, because the disk of ${this.#options.folder} is full. Free some space`
          : `lease ${id}: its island ${fault.isOfModel ? 'refuses the model' : 'keeps crashing'}. ${known[0]!.lastCrash?.status == null || output === '' ? fault.what : output}`,
      );
      this.#bidder.noteFailure(lease);
      await client.send({ kind: 'close-lease', lease: id, ...(this.#health !== undefined && { fault }) });
    }
    return false;
  }

  /** Returns whether receipts were submitted. A rejection by the market does not stop training. */
  async #report(islands: readonly LeasedIsland[]): Promise<boolean> {
    let hasSubmitted = false;
    for (const island of islands)
      try {
        if (await island.report()) hasSubmitted = true;
      } catch (error) {
        // Receipts are kept through an outage or a fault of the market.
        if (!(error instanceof HelioError) || !error.code.startsWith('HELIO-7')) throw error;
        this.#options.say(`${error.what} ${error.remedy}`);
      }
    return hasSubmitted;
  }

  async #end(id: string, why: string): Promise<void> {
    const islands = this.#islands.get(id)!;
    await Promise.all(islands.map((island) => island.stop()));
    this.#islands.delete(id);
    const isKept = islands.some((island) => island.keepIn(this.#paused));
    this.#deleteState(id);
    this.#options.say(`lease ${id}: ${why}`, 'market-progress');
    if (isKept)
      this.#options.say(`lease ${id}: the job has paused, and this machine keeps its state`, 'market-progress');
  }

  /** Deletes a lease's checkpoints. Its receipts are the owner's proof of work, so they stay. */
  #deleteState(id: string): void {
    const { receiptsFolder } = this.#options;
    const folder = this.#folderOf(id);
    // The checkpoints go first, so that a full disk has room for the copies.
    for (const file of globSync('*/*', { cwd: folder }))
      if (!path.basename(file).startsWith(RECEIPTS_FILE))
        rmSync(path.join(folder, file), { recursive: true, force: true });
    if (receiptsFolder !== undefined)
      for (const file of globSync(`*/${RECEIPTS_FILE}*`, { cwd: folder })) {
        makeFolder(receiptsFolder);
        copyFileSync(path.join(folder, file), path.join(receiptsFolder, `${id}-${file.replace(path.sep, '-')}`));
      }
    rmSync(folder, { recursive: true, force: true });
  }

  #newIslands(lease: LeaseView): readonly LeasedIsland[] {
    const { client, startIsland, name: home } = this.#options;
    return Array.from({ length: lease.islands }, (_, i) => {
      const name = leasedIslandName(home, lease.id, i + 1);
      const spec = { name, folder: path.join(this.#folderOf(lease.id), String(i + 1)), invitation: lease.invitation };
      return new LeasedIsland(lease, spec, client, startIsland);
    });
  }

  readonly #folderOf = (lease: string): string => path.join(this.#options.folder, lease);
}

const clockOf = (atS: number): string =>
  new Intl.DateTimeFormat('en-GB', { hour: '2-digit', minute: '2-digit' }).format(1000 * atS);
