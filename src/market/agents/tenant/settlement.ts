import type { SignedReceipt } from '../../../coordinator/store/receipts.ts';
import type { Receipt } from '../../../protocol/receipts.ts';
import { HelioError } from '../../../util/errors.ts';
import { integer } from '../../../util/format.ts';
import type { CommandOf } from '../../core/model/commands.ts';
import { PAYMENT_HOLD } from '../../core/verification-rate.ts';
import type { LeaseView } from '../../server/schema.ts';
import { isNamedAfter } from '../island-names.ts';
import { sumOfEnergy } from '../lease-energy.ts';
import { MAX_RECEIPTS_PER_MESSAGE } from '../market-client.ts';
import type { IslandVerification, TenantOptions } from './options.ts';
import { hasLostResults, VerificationReporter } from './verification-reporter.ts';

/** The time that a provider has for submitting the last receipts of a closed lease itself, with its idle time. */
const OWN_RECEIPTS_S = 120;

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

/** The tenant's side of payment: checks each lease against the host's receipts, then confirms or rejects its work. */
export class Settlement {
  readonly #options: TenantOptions;
  readonly #merged = new MergedTokens();
  readonly #reporter: VerificationReporter;
  #receipts: readonly SignedReceipt[] = [];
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

  isRejected({ id }: LeaseView): boolean {
    return this.#rejected.has(id);
  }

  hasReportedEnergy({ id }: LeaseView): boolean {
    return this.#energyReported.has(id);
  }

  /** Whether the market has counted all merged work of a lease, or the work was rejected. */
  isSettled({ id, keys, tokens }: LeaseView): boolean {
    return this.#rejected.has(id) || this.#merged.of(keys) <= tokens;
  }

  /**
   * Whether an island of an open lease has merged work, but its provider has not registered its key yet. A closed lease
   * accepts no keys, so closing it now would leave that work unpaid.
   */
  awaitsKey({ id, keys, standing }: LeaseView): boolean {
    if (standing.state === 'closed' || this.#rejected.has(id)) return false;
    const registered = new Set(keys.map((key) => this.#names.get(key)));
    return [...this.#names.values()].some((name) => isNamedAfter(id, name) && !registered.has(name));
  }

  /** Rejects all unpaid and future work of leases whose islands were banned or failed verification. */
  async reject(leases: readonly LeaseView[]): Promise<void> {
    const { client, say } = this.#options;
    const refuted = this.#options.refuted();
    const banned = await this.#options.banned();
    const objectionTo = (key: string): Omit<CommandOf<'reject'>, 'kind' | 'lease'> | undefined => {
      const evidence = refuted.get(key);
      if (evidence !== undefined) return { check: 'computed-again', evidence };
      const why = banned.get(this.#names.get(key) ?? '');
      return why === undefined ? undefined : { check: 'banned', evidence: why };
    };
    for (const { id, keys } of leases) {
      const why = this.#rejected.has(id) ? undefined : keys.map(objectionTo).find((each) => each !== undefined);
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
  async confirm(leases: readonly LeaseView[], isOver: boolean): Promise<void> {
    const { client, verification } = this.#options;
    const verificationOf = verification?.() ?? (() => undefined);
    // Forfeited tokens must be withheld before the tokens around them are confirmed.
    await this.#reporter.report(leases, verificationOf, isOver);
    const open = leases.filter(
      ({ id, tokens, confirmedTokens }) => tokens > confirmedTokens && !this.#rejected.has(id),
    );
    if (open.length === 0 || !(await this.countReceipts())) return;
    for (const lease of open) {
      const tokens = this.#releasedTokens(lease, verificationOf, isOver);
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
      const settled = payableTokens + (this.#reporter.isSupported ? forfeitedTokens : 0);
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
    for (const { id, keys, confirmedTokens } of leases) {
      this.#energyReported.add(id);
      // An island that lost its key has a new key under the same name.
      const names = new Set(keys.map((key) => this.#names.get(key) ?? ''));
      const used = [...names].flatMap((name) => energy.get(name) ?? []);
      if (used.length === 0) continue;
      const sum = used.reduce(sumOfEnergy);
      await this.#options.client.send({ kind: 'confirm', lease: id, tokens: confirmedTokens, energy: sum });
    }
  }

  /** Fetches and counts the host's receipts. False if the host is unreachable, as it briefly is when a run ends. */
  async countReceipts(): Promise<boolean> {
    try {
      this.#receipts = await this.#options.receipts();
      const receipts = this.#receipts.map(({ receipt }) => receipt);
      this.#merged.take(receipts);
      for (const { key, island, merged } of receipts) {
        this.#names.set(key, island);
        this.#newest = Math.max(this.#newest, merged);
      }
      return true;
    } catch (error) {
      if (error instanceof HelioError) return false;
      throw error;
    }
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
    await this.#submitMissing(due);
    // An island reports its last energy when it leaves, which is after its lease has closed.
    await this.reportEnergy(due);
    for (const { id } of due) this.#completeAtS.set(id, Number.POSITIVE_INFINITY);
  }

  /**
   * Submits the receipts that providers lack because an island was killed or left early, so all work is paid. That
   * includes the run's earlier deployments, whose last merges may have followed their end.
   */
  async submitMissingReceipts(): Promise<void> {
    const { client, run } = this.#options;
    const leases = async () => (await client.mine()).leases.filter((lease) => lease.run.id === run.id);
    await this.#submitMissing(await leases());
    await this.confirm(await leases(), true);
  }

  async #submitMissing(leases: readonly LeaseView[]): Promise<void> {
    const { client, banned, say } = this.#options;
    const bannedNames = await banned();
    for (const { id, keys, tokens } of leases) {
      const missing = this.#merged.of(keys) - tokens;
      const isBanned = keys.some((key) => bannedNames.has(this.#names.get(key) ?? ''));
      if (missing <= 0 || this.#rejected.has(id) || isBanned) continue;
      try {
        // The newest receipts usually suffice. An island that continued after a power cut may lack an older one.
        await this.#submit(id, newestReceipts(this.#receipts, keys, missing));
        const lease = (await client.mine()).leases.find((each) => each.id === id);
        if (lease !== undefined && !this.isSettled(lease))
          await this.#submit(id, newestReceipts(this.#receipts, keys, Number.POSITIVE_INFINITY));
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
