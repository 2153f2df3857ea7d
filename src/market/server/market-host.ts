import path from 'node:path';
import { keptIdentity } from '../../config/identity-file.ts';
import { openPostgres } from '../../coordinator/store/postgres.ts';
import { openSqlite } from '../../coordinator/store/sqlite.ts';
import { type Rate, RateByAddress } from '../../net/limits.ts';
import type { Identity } from '../../protocol/identity.ts';
import { HelioError } from '../../util/errors.ts';
import { makeFolder } from '../../util/files.ts';
import type { Command } from '../commands.ts';
import { OPERATORS } from '../commands.ts';
import { claimOf, debtOf, escrowOf, fundsOf } from '../ledger/accounts.ts';
import { type KeptJournalRecord, readRecord } from '../ledger/journal.ts';
import { imbalanceOf } from '../ledger/ledger.ts';
import { type StatementLine, statementOf } from '../ledger/statement.ts';
import { type Asked, carryOut, type Done, tick } from '../market.ts';
import { type Asking, MESSAGE_S, type Message, readMessage } from '../message.ts';
import { type Market, type MarketRules, newMarket, restore, USUAL_RULES } from '../state.ts';
import { genuineReceipts, requireIslands } from './checked.ts';
import { MarketStore } from './market-store.ts';
import type { About, Mine } from './schema.ts';
import { mineOf } from './views.ts';
import { Watchers } from './watchers.ts';

/** The folder of a host's market, beside its runs. */
export const marketFolder = (runs: string): string => path.join(runs, '.market');

export interface MarketHostOptions {
  readonly folder: string;
  /** postgres://…; left out, a file in its folder. */
  readonly store: string | undefined;
  /** Where they are not the usual ones. */
  readonly rules?: Partial<MarketRules> | undefined;
  /** Hears of what nobody asked for and failed. */
  readonly onFault: (error: unknown, place: string) => void;
  /** Seconds since 1970. */
  readonly nowS?: () => number;
}

const TICK_MS = 1_000;
const TIDY_TICKS = 600;
/** Commands of one participant. */
const COMMANDS: Rate = { burst: 300, perS: 20 };
/** Participants who are new, of one address: a key costs nothing. */
const NEWCOMERS: Rate = { burst: 50, perS: 0.05 };
/** How long whoever asks for what is his waits for a change. Connections of strangers are closed soon after. */
const WAIT_MS = 8_000;
const MOST_RECORDS = 1_000;

/** The clock, store and keys around the market's pure machine. One command is carried out after the other, and answered when it outlives a power cut. */
export class MarketHost {
  readonly #identity: Identity;
  readonly #store: MarketStore;
  readonly #options: MarketHostOptions;
  readonly #nowS: () => number;
  readonly #beganS: number;
  /** Undefined: it has to be read again, as something could not be written. */
  #loaded: Promise<Market> | undefined;
  readonly #heard = new Map<string, number>();
  /** By the ids of messages: one that comes again is answered as it was, and does nothing. */
  readonly #answers = new Map<string, { readonly atS: number; readonly id: Promise<string> }>();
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
    this.#beganS = Math.floor(this.#nowS());
    this.#watchers = new Watchers(String(this.#beganS));
    this.#ticker = setInterval(() => void this.pass(), TICK_MS).unref();
  }

  /** @throws HelioError HELIO-3001 to 3006 when its memory cannot be used, or another process has it */
  static async open(options: MarketHostOptions): Promise<MarketHost> {
    const { folder, store } = options;
    makeFolder(folder);
    const identity = await keptIdentity(path.join(folder, 'market.key'));
    const name = `market ${identity.publicKey}`;
    const database =
      store === undefined ? openSqlite(path.join(folder, 'market.sqlite')) : await openPostgres(store, name);
    const host = new MarketHost(identity, await MarketStore.open(database, name), options);
    await host.#market();
    return host;
  }

  /** Its public key. */
  get key(): string {
    return this.#identity.publicKey;
  }

  get nowS(): number {
    return Math.floor(this.#nowS());
  }

  /** What a participant asks for and has signed. @returns the id of what it made or changed @throws HelioError why not; then nothing has changed */
  async take(message: Message, address: string): Promise<string> {
    const asking = await readMessage(message, this.key, this.nowS);
    const before = this.#answers.get(asking.id);
    if (before !== undefined) return before.id;
    if (OPERATORS.has(asking.command.kind))
      throw new HelioError('HELIO-7005', 'Only the operator of this market does that.', 'Ask him.');
    const id = this.#take(asking, address);
    this.#answers.set(asking.id, { atS: this.nowS, id });
    // What failed for reasons of ours may be tried again.
    id.catch((error: unknown) => {
      if (!(error instanceof HelioError && error.code.startsWith('HELIO-7'))) this.#answers.delete(asking.id);
    });
    return id;
  }

  async #take({ by, id, command }: Asking, address: string): Promise<string> {
    const market = await this.#market();
    const nowMs = 1000 * this.#nowS();
    const isNew = market.offers.get(by) === undefined && market.accounts.get(fundsOf(by)) === undefined;
    if (!this.#commands.take(by, nowMs) || (isNew && !this.#newcomers.take(address, nowMs)))
      throw new HelioError('HELIO-7005', 'You ask too much at once.', 'Try again in a minute.');
    this.#heard.set(by, this.nowS);
    if (command.kind === 'islands') await requireIslands(market, by, command);
    const receipts = command.kind === 'work' ? await genuineReceipts(market, by, command) : [];
    return this.#carryOut({ command, id, by, receipts });
  }

  /** What the operator asks for. @param id of what he asks: the same one twice does it once */
  operate(command: Command, id: string): Promise<string> {
    return this.#carryOut({ command, id, by: null });
  }

  async #carryOut(asked: Pick<Asked, 'command' | 'id' | 'by' | 'receipts'>): Promise<string> {
    const done = await this.#write((market) => carryOut(market, { ...asked, nowS: this.nowS, heardS: this.#heardS }));
    return done.id;
  }

  /** Whatever happens because time has passed. */
  async pass(): Promise<void> {
    const isTidy = ++this.#ticks % TIDY_TICKS === 0;
    for (const [id, { atS }] of this.#answers) if (atS < this.nowS - 2 * MESSAGE_S) this.#answers.delete(id);
    await this.#write((market) => tick(market, this.nowS, this.#heardS, isTidy)).catch((error: unknown) =>
      this.#options.onFault(error, "the market's clock"),
    );
  }

  async #write(work: (market: Market) => Done): Promise<Done> {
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
    const market = newMarket({ ...USUAL_RULES, ...this.#options.rules });
    restore(market, rows, head);
    const wrong = imbalanceOf(market);
    if (wrong === undefined) return market;
    throw new HelioError(
      'HELIO-7004',
      `The books of this market do not add up: ${wrong}.`,
      `Something was lost of what is in ${this.#options.store === undefined ? this.#options.folder : 'its database'}: restore a copy. Nothing was changed.`,
    );
  }

  /** Nobody was silent while the market itself was. */
  readonly #heardS = (key: string): number => this.#heard.get(key) ?? this.#beganS;

  about(): Promise<About> {
    return this.look((market) => ({
      key: this.key,
      feePermille: market.rules.feePermille,
      features: ['hourly-cap', 'accelerator-lists'],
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

  /** Whether he has something to lose here: credits, or a lease. */
  isParticipant(key: string): Promise<boolean> {
    return this.look((market) => market.accounts.get(fundsOf(key)) !== undefined || market.leases.of(key).length > 0);
  }

  /** Looks at the market as it is now. */
  async look<T>(at: (market: Market, nowS: number) => T): Promise<T> {
    return at(await this.#market(), this.nowS);
  }

  /** All that concerns a participant. @param after the version that he has: then it waits a while for another */
  async mine(by: string, after: string | undefined, address: string): Promise<Mine> {
    // Whoever waits for news is there for his leases; a look at them shows only that somebody wonders.
    if (after !== undefined) {
      this.#heard.set(by, this.nowS);
      await this.#watchers.wait(by, after, address, WAIT_MS);
      this.#heard.set(by, this.nowS);
    }
    const version = this.#watchers.versionOf(by);
    return this.look((market, nowS) => ({ version, ...mineOf(market, by, nowS) }));
  }

  /** What came into an account and went out. @param deployment its escrow account; left out: the participant's funds */
  async statement(by: string, deployment: string | undefined): Promise<readonly StatementLine[]> {
    const isOwn =
      deployment === undefined || (await this.look(({ deployments }) => deployments.get(deployment)?.tenant === by));
    if (!isOwn)
      throw new HelioError('HELIO-7005', `You have no deployment ${deployment}.`, 'See `heliotrope market status`.');
    const account = deployment === undefined ? fundsOf(by) : escrowOf(deployment);
    return statementOf(account, await this.#store.recordsOf(account));
  }

  /** @param reader whose records are shown with their content; null: the operator, who sees all; undefined: nobody's */
  async journal(after: number, reader: string | null | undefined): Promise<readonly KeptJournalRecord[]> {
    const records = await this.#store.journal(after, MOST_RECORDS);
    if (reader === null) return records;
    const own = reader === undefined ? [] : [fundsOf(reader), debtOf(reader), claimOf(reader)];
    const concerns = ({ text }: KeptJournalRecord): boolean => {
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
