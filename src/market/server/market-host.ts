import path from 'node:path';
import { loadOrCreateIdentity } from '../../coordinator/config/identity-file.ts';
import { openPostgres } from '../../coordinator/store/postgres.ts';
import { openSqlite } from '../../coordinator/store/sqlite.ts';
import { type Rate, RateByAddress } from '../../exchange/net/limits.ts';
import { type Identity, isSignedBy } from '../../exchange/protocol/identity.ts';
import { isGenuine } from '../../exchange/protocol/receipts.ts';
import { HelioError } from '../../util/errors.ts';
import { makeFolder } from '../../util/files.ts';
import type { MarketContext } from '../core/handlers/context.ts';
import { enrollmentOf } from '../core/handlers/enrollment.ts';
import { claimOf, debtOf, escrowOf, fundsOf } from '../core/ledger/accounts.ts';
import { readRecord, type StoredJournalRecord } from '../core/ledger/journal.ts';
import { imbalanceOf } from '../core/ledger/ledger.ts';
import { type StatementLine, statementOf } from '../core/ledger/statement.ts';
import { administer, type CommandRequest, type CommandResult, executeCommand, tick } from '../core/market.ts';
import { hasRegistry, providerModeOf } from '../core/matching/trust.ts';
import { MESSAGE_LIFETIME_S, type Message, readMessage, type VerifiedCommand } from '../core/message.ts';
import { type Command, type CommandOf, islandText, OPERATOR_COMMANDS } from '../core/model/commands.ts';
import type { GenuineReceipt, MarketChange } from '../core/model/state.ts';
import { DEFAULT_MARKET_RULES, type Market, type MarketRules, newMarket, restore } from '../core/model/state.ts';
import { Watchers } from './long-polls.ts';
import { MarketStore } from './market-store.ts';
import type { MarketSummary, ParticipantView } from './schema.ts';
import { participantViewOf } from './views.ts';

export const marketFolder = (runs: string): string => path.join(runs, '.market');

export interface MarketHostOptions {
  readonly folder: string;
  /** A postgres:// URL; default: a SQLite file in `folder`. */
  readonly store: string | undefined;
  readonly rules?: Partial<MarketRules> | undefined;
  /** Receives errors of background work. */
  readonly onFault: (error: unknown, place: string) => void;
  /** Whether a provider's receipt is for work that the restore of a backup has undone. It is then ignored. */
  readonly isUndone?: (receipt: GenuineReceipt) => boolean;
  /** Returns the current Unix time in seconds. */
  readonly nowS?: () => number;
}

const TICK_MS = 1_000;
const MAX_TICK_GAP_S = 120;
const PRUNE_INTERVAL_TICKS = 600;
/** Rate limit per participant. */
const COMMANDS: Rate = { burst: 300, perS: 20 };
/** Rate limit on new participants per IP address, since anyone can generate any number of identities. */
const NEWCOMERS: Rate = { burst: 50, perS: 0.05 };
/** Long-poll timeout. Unauthenticated connections are closed soon after it. */
const LONG_POLL_MS = 8_000;
const MAX_RECORDS = 1_000;

/** The market's I/O shell: clock, store and keys. Commands run one at a time, and are acknowledged once durable. */
export class MarketHost {
  /** Set by the scheduler of a community server. */
  healthOf: ((provider: string) => ParticipantView['health']) | undefined;
  planOf: ((market: Market, provider: string) => ParticipantView['plan']) | undefined;
  /** Called when a machine may have become free: a lease has closed, or an offer has changed. */
  onSupply: (() => void) | undefined;
  readonly #identity: Identity;
  readonly #store: MarketStore;
  readonly #options: MarketHostOptions;
  readonly #nowS: () => number;
  /** Since when this process has been listening without a pause, and when it last checked. */
  #awakeSinceS: number;
  #awakeS: number;
  /** Undefined after a failed write, so that the state is reloaded. */
  #loaded: Promise<Market> | undefined;
  readonly #heartbeats = new Map<string, number>();
  /** Responses by message id, so that a repeated message gets the same response and has no effect. */
  readonly #responses = new Map<string, { readonly atS: number; readonly id: Promise<string> }>();
  readonly #commands = new RateByAddress(COMMANDS);
  readonly #newcomers = new RateByAddress(NEWCOMERS);
  readonly #watchers: Watchers;
  readonly #ticker: NodeJS.Timeout;
  #ticks = 0;

  private constructor(identity: Identity, store: MarketStore, options: MarketHostOptions) {
    this.#identity = identity;
    this.#store = store;
    this.#options = options;
    this.#nowS = options.nowS ?? (() => Date.now() / 1000);
    this.#awakeSinceS = this.#awakeS = this.nowS;
    this.#watchers = new Watchers(String(this.nowS));
    this.#ticker = setInterval(() => void this.pass(), TICK_MS).unref();
  }

  /** @throws HelioError HELIO-3001 to 3006 if the store is unusable or locked by another process */
  static async open(options: MarketHostOptions): Promise<MarketHost> {
    const { folder, store } = options;
    makeFolder(folder);
    const identity = await loadOrCreateIdentity(path.join(folder, 'market.key'));
    const name = `market ${identity.publicKey}`;
    const database =
      store === undefined ? openSqlite(path.join(folder, 'market.sqlite')) : await openPostgres(store, name);
    const host = new MarketHost(identity, await MarketStore.open(database, name), options);
    await host.#market();
    return host;
  }

  get key(): string {
    return this.#identity.publicKey;
  }

  get nowS(): number {
    return Math.floor(this.#nowS());
  }

  /** Executes a signed message and returns the affected object's id. A rejection throws and changes nothing. */
  async take(message: Message, address: string): Promise<string> {
    const verified = await readMessage(message, this.key, this.nowS);
    const before = this.#responses.get(verified.id);
    if (before !== undefined) return before.id;
    if (OPERATOR_COMMANDS.has(verified.command.kind))
      throw new HelioError(
        'HELIO-7005',
        'Only the operator of this market may send this command.',
        'Contact the operator.',
      );
    const id = this.#take(verified, address);
    this.#responses.set(verified.id, { atS: this.nowS, id });
    // Do not cache server-side failures, so that the client can retry.
    id.catch((error: unknown) => {
      if (!(error instanceof HelioError && error.code.startsWith('HELIO-7'))) this.#responses.delete(verified.id);
    });
    return id;
  }

  async #take({ by, id, command }: VerifiedCommand, address: string): Promise<string> {
    const market = await this.#market();
    const nowMs = 1000 * this.#nowS();
    const isNew = (market.offers.get(by) ?? market.machines.get(by) ?? market.accounts.get(fundsOf(by))) === undefined;
    if (!this.#commands.take(by, nowMs) || (isNew && !this.#newcomers.take(address, nowMs)))
      throw new HelioError('HELIO-7005', 'Too many requests.', 'Try again in a minute.');
    this.#heartbeats.set(by, this.nowS);
    if (command.kind === 'islands') await requireIslands(market, by, command);
    const genuine = command.kind === 'work' ? await genuineReceipts(market, by, command) : [];
    const isOfTenant = command.kind === 'work' && market.leases.get(command.lease)?.tenant === by;
    const receipts = genuine.filter((receipt) => isOfTenant || this.#options.isUndone?.(receipt) !== true);
    return this.#execute({ command, id, by, receipts });
  }

  /** Applies a decision of the operator about machines, and resolves once it is durable. */
  async administer(apply: (context: MarketContext) => void): Promise<void> {
    await this.#write((market) => administer(market, { nowS: this.nowS, heardS: this.#heardS }, apply));
  }

  /** Executes an operator command. Repeating an `id` has no further effect. */
  operate(command: Command, id: string): Promise<string> {
    return this.#execute({ command, id, by: null });
  }

  async #execute(asked: Pick<CommandRequest, 'command' | 'id' | 'by' | 'receipts'>): Promise<string> {
    const done = await this.#write((market) =>
      executeCommand(market, { ...asked, nowS: this.nowS, heardS: this.#heardS }),
    );
    return done.id;
  }

  /** Applies timeouts and periodic billing. */
  async pass(): Promise<void> {
    this.#noticePause();
    const isTidy = ++this.#ticks % PRUNE_INTERVAL_TICKS === 0;
    for (const [id, { atS }] of this.#responses)
      if (atS < this.nowS - 2 * MESSAGE_LIFETIME_S) this.#responses.delete(id);
    await this.#write((market) => tick(market, this.nowS, this.#heardS, isTidy)).catch((error: unknown) =>
      this.#options.onFault(error, "the market's clock"),
    );
  }

  async #write(work: (market: Market) => CommandResult): Promise<CommandResult> {
    const loaded = this.#market();
    const market = await loaded;
    const done = work(market);
    try {
      await this.#store.write(done);
    } catch (error) {
      if (this.#loaded === loaded) this.#loaded = undefined;
      throw error;
    }
    this.#watchers.changed(done.changes);
    const isSupply = ({ table, id }: MarketChange): boolean =>
      table === 'offers' || (table === 'leases' && market.leases.get(id)?.life.state === 'closed');
    if (done.changes.some(isSupply)) this.onSupply?.();
    return done;
  }

  #market(): Promise<Market> {
    this.#loaded ??= this.#load().catch((error: unknown) => {
      this.#loaded = undefined;
      throw error;
    });
    return this.#loaded;
  }

  async #load(): Promise<Market> {
    const { rows, head } = await this.#store.load();
    const market = newMarket({ ...DEFAULT_MARKET_RULES, ...this.#options.rules });
    restore(market, rows, head);
    const wrong = imbalanceOf(market);
    if (wrong === undefined) return market;
    throw new HelioError(
      'HELIO-7004',
      `The ledger of this market does not balance: ${wrong}.`,
      `Data in ${this.#options.store === undefined ? this.#options.folder : 'its database'} were lost: restore a backup. Nothing was changed.`,
    );
  }

  /** Heartbeat timeouts start when the market does, so its own downtime does not count against participants. */
  readonly #heardS = (key: string): number => this.#heartbeats.get(key) ?? this.#awakeSinceS;

  /** After a suspension or a step of the clock, all heartbeats would look overdue, or lie in the future. */
  #noticePause(): void {
    if (Math.abs(this.nowS - this.#awakeS) > MAX_TICK_GAP_S) {
      this.#heartbeats.clear();
      this.#awakeSinceS = this.nowS;
    }
    this.#awakeS = this.nowS;
  }

  about(): Promise<MarketSummary> {
    return this.look((market) => ({
      key: this.key,
      nowS: this.nowS,
      feePermille: market.rules.feePermille,
      features: ['hourly-cap', 'accelerator-lists', 'accelerator-memory', 'reachability', 'verification'],
      ...(hasRegistry(market) && {
        providers: providerModeOf(market),
        machineGroups: [...enrollmentOf(market).groups],
      }),
      offers: market.offers.size,
      openOrders: market.orders.of('open').length,
      leases: market.leases.of('active').length,
      islands: {
        offered: [...market.offers.entries()].reduce((sum, [, { terms }]) => sum + terms.islands, 0),
        rented: market.leases.of('active').reduce((sum, { islands }) => sum + islands, 0),
      },
      head: market.head,
    }));
  }

  isParticipant(key: string): Promise<boolean> {
    return this.look((market) => market.accounts.get(fundsOf(key)) !== undefined || market.leases.of(key).length > 0);
  }

  /** Runs a read-only query on the current state. */
  async look<T>(at: (market: Market, nowS: number) => T): Promise<T> {
    return at(await this.#market(), this.nowS);
  }

  /** A participant's view. With `after`, a known version, long-polls until the view changes or a timeout. */
  async mine(by: string, after: string | undefined, address: string): Promise<ParticipantView> {
    // Only a long poll counts as a heartbeat. A plain read may come from `market status`.
    if (after !== undefined) {
      this.#heartbeats.set(by, this.nowS);
      await this.#watchers.wait(by, after, address, LONG_POLL_MS);
      this.#heartbeats.set(by, this.nowS);
    }
    const version = this.#watchers.versionOf(by);
    return this.look((market, nowS) => ({
      version,
      health: this.healthOf?.(by),
      plan: this.planOf?.(market, by),
      ...participantViewOf(market, by, nowS),
    }));
  }

  /** Whether a participant has missed a long poll, as a machine does that has gone to sleep. */
  isSilent(key: string): boolean {
    return this.nowS - this.#heardS(key) > (2 * LONG_POLL_MS) / 1000;
  }

  /** Ends the long polls of providers whose plans have changed. */
  announcePlans(providers: Iterable<string>): void {
    this.#watchers.wake(providers);
  }

  /** The statement of a deployment's escrow, or by default of the participant's funds. */
  async statement(by: string, deployment: string | undefined): Promise<readonly StatementLine[]> {
    const isOwn =
      deployment === undefined || (await this.look(({ deployments }) => deployments.get(deployment)?.tenant === by));
    if (!isOwn)
      throw new HelioError('HELIO-7005', `You have no deployment ${deployment}.`, 'See `heliotrope market status`.');
    const account = deployment === undefined ? fundsOf(by) : escrowOf(deployment);
    return statementOf(account, await this.#store.recordsOf(account));
  }

  /** @param reader whose records include their content; null for the operator, who sees all; undefined for none */
  async journal(after: number, reader: string | null | undefined): Promise<readonly StoredJournalRecord[]> {
    const records = await this.#store.journal(after, MAX_RECORDS);
    if (reader === null) return records;
    const own = reader === undefined ? [] : [fundsOf(reader), debtOf(reader), claimOf(reader)];
    const concerns = ({ text }: StoredJournalRecord): boolean => {
      const { by, entries } = readRecord(text!);
      return (by !== null && by === reader) || entries.some(({ from, to }) => own.includes(from) || own.includes(to));
    };
    return records.map((record) => (concerns(record) ? record : { ...record, text: null }));
  }

  async close(): Promise<void> {
    clearInterval(this.#ticker);
    this.#watchers.close();
    await this.#store.close();
  }
}

// Verification of the signatures inside commands, which the pure state machine takes as given.

/** @throws HelioError HELIO-7005 unless each island signed for this provider, so none is paid for another's islands */
export async function requireIslands(market: Market, provider: string, command: CommandOf<'islands'>): Promise<void> {
  // The handler rejects an unknown lease, so skip the signature checks.
  if (market.leases.get(command.lease)?.provider !== provider) return;
  const text = islandText(command.lease, provider);
  const signed = await Promise.all(command.islands.map(({ key, signature }) => isSignedBy(key, text, signature)));
  const wrong = command.islands[signed.indexOf(false)];
  if (wrong === undefined) return;
  throw new HelioError(
    'HELIO-7005',
    `The island ${wrong.key} has not signed that it works in the lease ${command.lease}.`,
    "Sign it with the island's key.",
  );
}

/**
 * The receipts with valid signatures of the run's host and the island.
 *
 * @param by the sender; nothing is verified unless it is the lease's tenant or provider
 */
export async function genuineReceipts(
  market: Market,
  by: string,
  { lease, receipts }: CommandOf<'work'>,
): Promise<readonly GenuineReceipt[]> {
  const known = market.leases.get(lease);
  if (known === undefined || (known.provider !== by && known.tenant !== by)) return [];
  const { host } = known.run;
  const checked = await Promise.all(
    receipts.map(async ({ receipt, signature }) => ((await isGenuine(receipt, signature, host)) ? receipt : undefined)),
  );
  return checked.flatMap((receipt) => (receipt === undefined ? [] : [{ ...receipt, genuine: true as const }]));
}
