import { setImmediate as nextTurn } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import { type ListedReceipt, MAX_RECEIPTS, type SignedReceipt } from '../../../coordinator/store/receipts.ts';
import type { Receipt } from '../../../exchange/protocol/receipts.ts';
import { HelioError } from '../../../util/errors.ts';
import { integer } from '../../../util/format.ts';
import type { CommandOf } from '../../core/model/commands.ts';
import { PAYMENT_HOLD } from '../../core/verification-rate.ts';
import type { LeaseView, ParticipantView } from '../../server/schema.ts';
import { isNamedAfter } from '../island-names.ts';
import { sumOfEnergy } from '../lease-energy.ts';
import { MAX_RECEIPTS_PER_MESSAGE, type MarketClient } from '../market-client.ts';
import type { IslandVerification, TenantOptions } from './options.ts';
import { hasLostResults, VerificationReporter } from './verification-reporter.ts';

/** The time that a provider has for submitting the last receipts of a closed lease itself, with its idle time. */
const OWN_RECEIPTS_S = 120;
/** The same at the end of a run. A provider submits at most two seconds after its island has exited. */
const LAST_RECEIPTS_MS = 6_000;
/** The time for a further submission. A provider that has lost a receipt in a crash never completes them. */
const NEXT_RECEIPTS_MS = 2_000;

/** A tenant's count of merged tokens per island. It uses the same rules as the market's `work` command. */
export class MergedTokens {
  /** Merges and tokens counted so far, by island key and model fragment. */
  readonly #counted = new Map<string, Map<number, { readonly merged: number; readonly tokens: number }>>();

  /** Adds receipts. Duplicates are ignored. */
  take(receipts: readonly Receipt[]): void {
    for (const { key, fragment, merged, tokens } of receipts.toSorted((a, b) => a.merged - b.merged)) {
      const fragments = this.#counted.get(key) ?? new Map();
      this.#counted.set(key, fragments);
      const known = fragments.get(fragment);
      if (known === undefined || merged > known.merged)
        fragments.set(fragment, { merged, tokens: (known?.tokens ?? 0) + tokens });
    }
  }

  /** Total tokens of these islands. All fragments' receipts cover the same tokens, so the largest count is used. */
  of(keys: readonly string[]): number {
    return keys.reduce((sum, key) => {
      const fragments = [...(this.#counted.get(key)?.values() ?? [])];
      return sum + fragments.reduce((most, { tokens }) => Math.max(most, tokens), 0);
    }, 0);
  }
}

/** The latest receipts that add up to `tokens` per fragment, sorted oldest first, as the market of 0.3 requires. */
export function newestReceipts(
  all: readonly SignedReceipt[],
  keys: readonly string[],
  tokens: number,
): SignedReceipt[] {
  const own = all.filter(({ receipt }) => keys.includes(receipt.key));
  const parts = Map.groupBy(own, ({ receipt }) => `${receipt.key} ${receipt.fragment}`);
  const newest = [...parts.values()].flatMap((part) => {
    let sum = 0;
    return part
      .toSorted((a, b) => b.receipt.merged - a.receipt.merged)
      .filter(({ receipt }) => {
        const isMissing = sum < tokens;
        sum += receipt.tokens;
        return isMissing;
      });
  });
  return newest
    .map(({ receipt, signature }) => ({ receipt, signature }))
    .sort((a, b) => a.receipt.merged - b.receipt.merged);
}

/** Ends the leases of one run, or by default of all the client's runs. */
export async function closeDeployments(client: MarketClient, runId?: string): Promise<void> {
  for (const { id, run, standing } of (await client.mine()).deployments)
    if (standing.state === 'active' && run.id === (runId ?? run.id))
      await client.send({ kind: 'close-deployment', deployment: id, because: 'run-is-over' });
}

const idOf = ({ receipt }: SignedReceipt): string => `${receipt.key} ${receipt.fragment} ${receipt.merged}`;

/** The tenant's side of payment: checks each lease against the host's receipts, then confirms or rejects its work. */
export class Settlement {
  readonly #options: TenantOptions;
  readonly #merged = new MergedTokens();
  readonly #reporter: VerificationReporter;
  readonly #receipts = new Map<string, SignedReceipt>();
  /** The last numbered receipt that was read. */
  #cursor: ListedReceipt | undefined;
  /** Island names by public key. */
  readonly #names = new Map<string, string>();
  /** Unconfirmed tokens by lease, with the time and model version at which they were first seen. */
  readonly #unchecked = new Map<string, { readonly tokens: number; readonly atMs: number; readonly merged: number }>();
  /** The newest model version in any receipt. */
  #newest = 0;
  readonly #energyReported = new Set<string>();
  readonly #rejected = new Set<string>();
  /** By closed lease: when its missing receipts are submitted, on the market's clock. */
  readonly #completeAtS = new Map<string, number>();

  constructor(options: TenantOptions) {
    this.#options = options;
    this.#reporter = new VerificationReporter(options);
  }

  /**
   * Ends the run's leases, and pays, forfeits or rejects all their work. The result depends only on the stored receipts,
   * findings and leases, so any process can repeat the call after a failure at any point.
   *
   * @param waivesChecks also pays work that awaits a check, because the run will not continue to make it
   * @throws HelioError if the records cannot be read, or the market fails
   */
  async settle(waivesChecks = false): Promise<void> {
    await this.release();
    // The run may go on without this order, and have merged meanwhile.
    await this.#readReceipts();
    await this.submitMissingReceipts(undefined, waivesChecks);
    await this.reportEnergy(await this.leases());
  }

  /** The first part of {@link settle}: ends the leases, once their providers have submitted their last receipts. */
  async release(): Promise<void> {
    const { client, run } = this.#options;
    await this.#readReceipts();
    await this.reject(await this.leases());
    await this.#awaitLastReceipts();
    await closeDeployments(client, run.id);
  }

  async #awaitLastReceipts(): Promise<void> {
    const { client } = this.#options;
    const isAwaited = (lease: LeaseView): boolean =>
      lease.standing.state !== 'closed' && (!this.isSettled(lease) || this.awaitsKey(lease));
    const timeout = new AbortController();
    let timer = setTimeout(() => timeout.abort(), LAST_RECEIPTS_MS).unref();
    let mine: ParticipantView | undefined = await client.mine();
    const known = new Map(mine.leases.map(({ id, tokens }) => [id, tokens]));
    while (mine !== undefined && !timeout.signal.aborted) {
      const awaited = (await this.leases(mine)).filter(isAwaited);
      if (awaited.length === 0) break;
      if (awaited.every(({ id, tokens }) => tokens > (known.get(id) ?? 0))) {
        for (const { id, tokens } of awaited) known.set(id, tokens);
        clearTimeout(timer);
        timer = setTimeout(() => timeout.abort(), NEXT_RECEIPTS_MS).unref();
      }
      mine = await client.news(mine.version, timeout.signal);
    }
    clearTimeout(timer);
  }

  /** Pays what is due while the run goes on. */
  async pay(leases: readonly LeaseView[]): Promise<void> {
    await this.reject(leases);
    await this.completeClosed(leases);
    await this.confirm(leases, false);
  }

  /** The run's leases. Those of earlier deployments may still lack receipts, or await verification. */
  async leases(mine?: ParticipantView): Promise<readonly LeaseView[]> {
    return (mine ?? (await this.#options.client.mine())).leases.filter(({ run }) => run.id === this.#options.run.id);
  }

  /** The merged tokens of a lease that the market has yet to bill, as of the last count of receipts. */
  unbilledTokens(lease: LeaseView): number {
    return this.isRejected(lease) ? 0 : Math.max(0, this.#merged.of(lease.keys) - lease.tokens);
  }

  isRejected({ id, isRejected }: LeaseView): boolean {
    return isRejected === true || this.#rejected.has(id);
  }

  hasReportedEnergy({ id }: LeaseView): boolean {
    return this.#energyReported.has(id);
  }

  /** Whether the market has counted all merged work of a lease, or the work was rejected. */
  isSettled(lease: LeaseView): boolean {
    return this.unbilledTokens(lease) === 0;
  }

  /** Whether an island of an open lease has merged work, but its provider has not registered its key yet. */
  awaitsKey(lease: LeaseView): boolean {
    return (
      lease.standing.state !== 'closed' && !this.isRejected(lease) && this.#unregistered(lease, [lease]).length > 0
    );
  }

  /** The keys of a lease's islands that have merged work, and that none of `leases` lists. */
  #unregistered({ id }: LeaseView, leases: readonly LeaseView[]): readonly string[] {
    return [...this.#names].flatMap(([key, name]) =>
      isNamedAfter(id, name) && !leases.some(({ keys }) => keys.includes(key)) ? [key] : [],
    );
  }

  /** Rejects all unpaid and future work of leases whose islands were banned or failed verification. */
  async reject(leases: readonly LeaseView[]): Promise<void> {
    // Reading bans may open the run's database, which a coordinator that is starting needs.
    if (leases.length === 0) return;
    const { client, say } = this.#options;
    const refuted = this.#options.refuted();
    const banned = await this.#options.banned();
    // Receipts tell which key a banned name has.
    if (banned.size > 0) await this.countReceipts();
    const objectionTo = (key: string): Omit<CommandOf<'reject'>, 'kind' | 'lease'> | undefined => {
      const evidence = refuted.get(key);
      if (evidence !== undefined) return { check: 'computed-again', evidence };
      const why = banned.get(this.#names.get(key) ?? '');
      return why === undefined ? undefined : { check: 'banned', evidence: why };
    };
    for (const lease of leases) {
      const { id, keys } = lease;
      const why = this.isRejected(lease) ? undefined : keys.map(objectionTo).find((each) => each !== undefined);
      if (why === undefined) continue;
      await client.send({ kind: 'reject', lease: id, ...why });
      this.#rejected.add(id);
      say(`lease ${id}: its unpaid work is rejected. ${why.evidence}`);
    }
  }

  /**
   * Reports the verification of the run's leases, and confirms tokens, which releases their payment. Tokens of islands
   * with step checks are confirmed only once they are payable, also when the run has stopped.
   */
  async confirm(leases: readonly LeaseView[], isOver: boolean, waivesChecks = false): Promise<void> {
    const { client, verification } = this.#options;
    const verificationOf = verification?.() ?? (() => undefined);
    // Forfeited tokens must be withheld before the tokens around them are confirmed.
    await this.#reporter.report(leases, verificationOf, isOver);
    const open = leases.filter((lease) => lease.tokens > lease.confirmedTokens && !this.isRejected(lease));
    if (open.length === 0) return;
    if (isOver) await this.#readReceipts();
    else if (!(await this.countReceipts())) return;
    for (const lease of open) {
      const isWaived = waivesChecks && !hasLostResults(lease, verificationOf);
      const tokens = isWaived ? lease.tokens : this.#releasedTokens(lease, verificationOf, isOver);
      if (tokens > lease.confirmedTokens) await client.send({ kind: 'confirm', lease: lease.id, tokens });
    }
  }

  #releasedTokens(
    lease: LeaseView,
    verificationOf: (key: string) => IslandVerification | undefined,
    isOver: boolean,
  ): number {
    const stepChecked = lease.keys.filter((key) => verificationOf(key)?.method === 'steps');
    if (stepChecked.length === 0) return hasLostResults(lease, verificationOf) ? 0 : this.#afterHold(lease, isOver);
    const otherTokens = this.#merged.of(lease.keys.filter((key) => !stepChecked.includes(key)));
    let [released, held] = [otherTokens, 0];
    for (const key of stepChecked) {
      const { payableTokens, forfeitedTokens } = verificationOf(key)!;
      const settled = payableTokens + forfeitedTokens;
      released += settled;
      held += Math.max(0, this.#merged.of([key]) - settled);
    }
    // A key's results also cover its earlier leases of this run, which must not release the work of this one.
    return Math.min(released, lease.tokens - held, otherTokens === 0 ? released : this.#afterHold(lease, isOver));
  }

  /** The tokens whose fixed hold has just passed, or all if the run is over; otherwise 0. */
  #afterHold({ id, keys, tokens }: LeaseView, isOver: boolean): number {
    const known = this.#unchecked.get(id) ?? { tokens, atMs: performance.now(), merged: this.#newest };
    this.#unchecked.set(id, known);
    const isHeld =
      this.#newest < known.merged + PAYMENT_HOLD.rounds || performance.now() < known.atMs + 1000 * PAYMENT_HOLD.seconds;
    if (isHeld && !isOver) return 0;
    this.#unchecked.delete(id);
    const checked = isOver ? tokens : known.tokens;
    // Do not confirm the lease's work for payment if the market counts more tokens than the coordinator merged.
    return this.#merged.of(keys) >= checked ? checked : 0;
  }

  async reportEnergy(leases: readonly LeaseView[]): Promise<void> {
    if (leases.length === 0) return;
    const energy = await this.#options.energy();
    for (const { id, keys, confirmedTokens, energy: known } of leases) {
      this.#energyReported.add(id);
      // An island that lost its key has a new key under the same name.
      const names = new Set(keys.map((key) => this.#names.get(key) ?? ''));
      const used = [...names].flatMap((name) => energy.get(name) ?? []);
      if (used.length === 0) continue;
      const sum = used.reduce(sumOfEnergy);
      if (isDeepStrictEqual(sum, known)) continue;
      await this.#options.client.send({ kind: 'confirm', lease: id, tokens: confirmedTokens, energy: sum });
    }
  }

  /** Fetches and counts the host's receipts. False if the host is unreachable, as it briefly is when a run ends. */
  async countReceipts(): Promise<boolean> {
    try {
      await this.#readReceipts();
      return true;
    } catch (error) {
      if (error instanceof HelioError) return false;
      throw error;
    }
  }

  /** Reads the receipts after the cursor, or, from a host without numbers, pages back to one that is known. */
  async #readReceipts(): Promise<void> {
    const added = new Map<string, SignedReceipt>();
    const isKnown = (each: SignedReceipt): boolean => this.#receipts.has(idOf(each)) || added.has(idOf(each));
    let cursor = this.#cursor;
    for (let skip = 0, hasMore = true; hasMore;) {
      const page = await this.#options.receipts(skip, cursor?.number ?? 0);
      const [first, last] = [page[0], page.at(-1)];
      hasMore = page.length === MAX_RECEIPTS;
      if (last !== undefined && last.number === undefined) {
        hasMore &&= !isKnown(last);
        skip += MAX_RECEIPTS;
      } else if (cursor !== undefined && (first === undefined || idOf(first) !== idOf(cursor))) {
        // A page starts with the cursor's own receipt, unless the store was restored or imported, which renumbers it.
        [cursor, hasMore] = [undefined, true];
      } else cursor = last;
      for (const each of page) if (!isKnown(each)) added.set(idOf(each), each);
      // SQLite's promises resolve at once, so a host would answer no request between the pages of a long run.
      if (hasMore) await nextTurn();
    }
    this.#cursor = cursor;
    for (const [id, each] of added) {
      this.#receipts.set(id, each);
      this.#names.set(each.receipt.key, each.receipt.island);
      this.#newest = Math.max(this.#newest, each.receipt.merged);
    }
    this.#merged.take([...added.values()].map(({ receipt }) => receipt));
  }

  /**
   * Completes the receipts of leases that closed during the run. A provider that lost power cannot submit its last
   * ones, and the market forgets a closed lease after a day.
   */
  async completeClosed(leases: readonly LeaseView[]): Promise<void> {
    const nowS = this.#options.client.nowS();
    for (const { id, standing } of leases)
      if (standing.state === 'closed' && !this.#completeAtS.has(id)) this.#completeAtS.set(id, nowS + OWN_RECEIPTS_S);
    const due = leases.filter(({ id }) => (this.#completeAtS.get(id) ?? Number.POSITIVE_INFINITY) <= nowS);
    if (due.length === 0 || !(await this.countReceipts())) return;
    await this.#submitMissing(due, leases);
    // An island reports its last energy when it leaves, which is after its lease has closed.
    await this.reportEnergy(due);
    for (const { id } of due) this.#completeAtS.set(id, Number.POSITIVE_INFINITY);
  }

  /**
   * Submits the receipts that providers lack because an island was killed or left early, so all work is paid. That
   * includes the run's earlier deployments, whose last merges may have followed their end.
   */
  async submitMissingReceipts(_deployment?: string, waivesChecks = false): Promise<void> {
    await this.#submitMissing(await this.leases());
    await this.confirm(await this.leases(), true, waivesChecks);
  }

  async #submitMissing(due: readonly LeaseView[], leases = due): Promise<void> {
    const { say } = this.#options;
    const [banned, refuted] = [await this.#options.banned(), this.#options.refuted()];
    const isHonest = (key: string): boolean => !refuted.has(key) && !banned.has(this.#names.get(key) ?? '');
    const receipts = [...this.#receipts.values()];
    for (const each of due) {
      const { id, tokens } = each;
      // A home can lose power between its first merge and the registration of its island.
      const keys = [...each.keys, ...this.#unregistered(each, leases).filter(isHonest)];
      const missing = this.#merged.of(keys) - tokens;
      if (missing <= 0 || this.isRejected(each) || !keys.every(isHonest)) continue;
      try {
        // The newest receipts usually suffice. An island that continued after a power cut may lack an older one.
        await this.#submit(id, newestReceipts(receipts, keys, missing));
        const lease = (await this.leases()).find((now) => now.id === id);
        if (lease !== undefined && !this.isSettled(lease))
          await this.#submit(id, newestReceipts(receipts, keys, Number.POSITIVE_INFINITY));
      } catch (error) {
        if (!(error instanceof HelioError) || error.code !== 'HELIO-7002') throw error;
        say(`lease ${id}: ${integer(missing)} merged tokens stay unpaid. ${error.what}`);
      }
    }
  }

  async #submit(lease: string, receipts: readonly SignedReceipt[]): Promise<void> {
    for (let from = 0; from < receipts.length; from += MAX_RECEIPTS_PER_MESSAGE)
      await this.#options.client.send({
        kind: 'work',
        lease,
        receipts: receipts.slice(from, from + MAX_RECEIPTS_PER_MESSAGE),
      });
  }
}
