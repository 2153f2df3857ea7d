import { randomBytes } from 'node:crypto';
import { setTimeout as wait } from 'node:timers/promises';
import { isLoopback } from '../../exchange/net/address.ts';
import {
  type Address,
  addressOfUrl,
  type JsonRequest,
  requestJson,
  UnreachableError,
} from '../../exchange/net/http-client.ts';
import { YoungConnections } from '../../exchange/net/young-connections.ts';
import type { Identity } from '../../exchange/protocol/identity.ts';
import { outdatedPeerError } from '../../exchange/protocol/versions.ts';
import { HelioError } from '../../util/errors.ts';
import { duration } from '../../util/format.ts';
import type { StoredJournalRecord } from '../core/ledger/journal.ts';
import type { StatementLine } from '../core/ledger/statement.ts';
import { requireRestriction } from '../core/matching/trust.ts';
import { type Message, signMessage, signReading } from '../core/message.ts';
import type { Command } from '../core/model/commands.ts';
import type { OrderRequirements } from '../core/model/terms.ts';
import type {
  DialBack,
  JobTitles,
  MarketPlan,
  MarketSummary,
  OfferLine,
  ParticipantView,
  QuoteRequest,
  QuoteView,
  Reachability,
  Windows,
} from '../server/schema.ts';

const REMEDY = 'Check that the market is running and that no firewall blocks it.';
/** Smaller differences between the two clocks are within the latency of a request. */
const CLOCK_TOLERANCE_S = 30;
/** Attempts per command when the market is unreachable. Retries are safe, because messages are idempotent. */
const MAX_ATTEMPTS = 4;
const RETRY_DELAY_MS = 1_000;
/** Longer than the market's long-poll timeout. */
const LONG_POLL_TIMEOUT_MS = 20_000;

export class MarketClient {
  readonly identity: Identity;
  readonly #address: Address;
  /** Undefined on this machine, where a connection costs no round trip and the server's jobs share one address. */
  readonly #young: YoungConnections | undefined;
  #about: MarketSummary;
  #skewS = 0;
  readonly #warn: ((sentence: string) => void) | undefined;

  private constructor(identity: Identity, about: MarketSummary, address: Address, warn?: (sentence: string) => void) {
    this.#warn = warn;
    this.identity = identity;
    this.#about = about;
    this.#address = address;
    this.#young = this.isHere ? undefined : new YoungConnections();
    this.#adopt(about);
  }

  /** `url` is https://HOST:PORT#fingerprint=… Throws HELIO-1006, 4002 or 4003 if it is invalid or unanswered. */
  static async open(url: string, identity: Identity, warn?: (sentence: string) => void): Promise<MarketClient> {
    return MarketClient.at(await addressOfUrl(url, '--market', REMEDY).catch(nameTheMarket), identity, warn);
  }

  static async at(address: Address, identity: Identity, warn?: (sentence: string) => void): Promise<MarketClient> {
    const about = await requestJson<MarketSummary>(address, { method: 'GET', at: '/v1/market', remedy: REMEDY }).catch(
      nameTheMarket,
    );
    if (about.features?.includes('verification') !== true) throw outdatedPeerError('market');
    return new MarketClient(identity, about, address, warn);
  }

  get about(): MarketSummary {
    return this.#about;
  }

  /** Seconds by which the market's clock is ahead of this machine's; zero if they agree roughly. */
  get skewS(): number {
    return this.#skewS;
  }

  /** Unix time on the market's clock, which decides when signatures, bids and leases begin and end. */
  nowS(): number {
    return Date.now() / 1000 + this.#skewS;
  }

  /** Takes over the market's clock and key. */
  #adopt(about: MarketSummary): void {
    if (about.key !== this.#about.key)
      this.#warn?.('the market at this address was set up anew; earlier leases and credits are not on it');
    this.#about = about;
    if (about.nowS === undefined || Math.abs(about.nowS - this.nowS()) <= CLOCK_TOLERANCE_S) return;
    const skewS = Math.round(about.nowS - Date.now() / 1000);
    this.#skewS = Math.abs(skewS) <= CLOCK_TOLERANCE_S ? 0 : skewS;
    if (this.#skewS !== 0)
      this.#warn?.(
        `this machine's clock is ${duration(Math.abs(skewS))} ${skewS > 0 ? 'behind' : 'ahead of'} the market's. The market's time is used with it, but quiet hours and solar forecasts follow this machine: set the clock that is wrong`,
      );
  }

  /** Repeats a signed request that was refused because a clock was set, or the market's key has changed. */
  async #signed<T>(ask: () => Promise<T>): Promise<T> {
    const [{ key }, skewS] = [this.#about, this.#skewS];
    try {
      return await ask();
    } catch (error) {
      if (!(error instanceof HelioError) || error.code !== 'HELIO-7005') throw error;
      this.#adopt(await this.look().catch(() => ({ ...this.#about, nowS: undefined })));
      if (key === this.#about.key && skewS === this.#skewS) throw error;
      return ask();
    }
  }

  /** Fetches the market's current public summary. */
  look(): Promise<MarketSummary> {
    return this.#ask({ method: 'GET', at: '/v1/market' });
  }

  /** Whether the market is on a loopback address. */
  get isHere(): boolean {
    return isLoopback(this.#address.host);
  }

  /**
   * Signs and sends a command.
   *
   * @returns the id of the created or changed object
   * @throws HelioError if the market rejects it, or HELIO-4002 if the market is unreachable
   */
  async send(command: Command): Promise<string> {
    if (command.kind === 'deploy')
      for (const { wants } of command.groups) requireRestriction(wants.restrictTo, this.about.machineGroups);
    const nonce = randomBytes(16).toString('base64url');
    return this.#signed(async () =>
      this.#post(
        await signMessage(this.identity, { market: this.about.key, nonce, atS: Math.floor(this.nowS()), command }),
      ),
    );
  }

  async #post(body: Message): Promise<string> {
    for (let tries = 1; ; tries++) {
      try {
        return (await this.#ask<{ readonly id: string }>({ method: 'POST', at: '/v1/market/messages', body })).id;
      } catch (error) {
        if (tries === MAX_ATTEMPTS || !(error instanceof HelioError) || error.code !== 'HELIO-4002') throw error;
        await wait(RETRY_DELAY_MS * tries);
      }
    }
  }

  /** Funds, orders, bids, leases and payments. With `after`, a known version, long-polls for a change. */
  mine(after?: string): Promise<ParticipantView> {
    return this.#read(`/v1/market/mine${after === undefined ? '' : `?after=${encodeURIComponent(after)}`}`, {
      withinMs: LONG_POLL_TIMEOUT_MS,
    });
  }

  /** Long-polls for changes to this participant's orders and leases; undefined as soon as the signal is aborted. */
  async news(after: string | undefined, signal: AbortSignal): Promise<ParticipantView | undefined> {
    if (signal.aborted) return undefined;
    const { promise: aborted, resolve } = Promise.withResolvers<undefined>();
    const leave = (): void => resolve(undefined);
    signal.addEventListener('abort', leave);
    try {
      return await Promise.race([this.mine(after), aborted]);
    } finally {
      signal.removeEventListener('abort', leave);
    }
  }

  /** This machine's address as the market sees it. With `target`, the market also tries to connect to it. */
  reachability(target?: DialBack): Promise<Reachability> {
    const query = target === undefined ? '' : `?port=${target.port}&fingerprint=${target.fingerprint}`;
    return this.#read(`/v1/market/reachability${query}`, { withinMs: LONG_POLL_TIMEOUT_MS });
  }

  statement(deployment?: string): Promise<readonly StatementLine[]> {
    return this.#read(`/v1/market/statement${deployment === undefined ? '' : `?deployment=${deployment}`}`);
  }

  titles(): Promise<JobTitles> {
    return this.#read('/v1/market/titles');
  }

  /** Only a community server has this route. The caller parses the response with `jobEmissionsSchema`. */
  jobEmissions(): Promise<unknown> {
    return this.#read('/v1/market/emissions');
  }

  /** Only a community server has this route. The caller parses the response with `gridRatesSchema`. */
  gridRates(place: Readonly<Record<string, string | number | undefined>>): Promise<unknown> {
    const query = Object.entries(place).map(([key, value]) => `${key}=${value}`);
    return this.#read(`/v1/market/grid-rates${query.length === 0 ? '' : '?'}${query.join('&')}`, {
      withinMs: LONG_POLL_TIMEOUT_MS,
    });
  }

  journal(after: number): Promise<readonly StoredJournalRecord[]> {
    return this.#read(`/v1/market/journal?after=${after}`);
  }

  offers(flopPerToken?: number): Promise<readonly OfferLine[]> {
    const query = flopPerToken === undefined ? '' : `?flopPerToken=${flopPerToken}`;
    return this.#ask({ method: 'GET', at: `/v1/market/offers${query}` });
  }

  windows(): Promise<Windows> {
    return this.#ask({ method: 'GET', at: '/v1/market/windows' });
  }

  async plan(wants: OrderRequirements): Promise<MarketPlan> {
    requireRestriction(wants.restrictTo, this.about.machineGroups);
    return this.#ask({ method: 'POST', at: '/v1/market/plan', body: wants });
  }

  async quote(asked: QuoteRequest): Promise<QuoteView> {
    requireRestriction(asked.restrictTo, this.about.machineGroups);
    return this.#ask({ method: 'POST', at: '/v1/market/quote', body: asked });
  }

  #read<T>(at: string, more: Pick<JsonRequest, 'withinMs'> = {}): Promise<T> {
    return this.#signed(async () => {
      const authorization = await signReading(this.identity, this.about.key, at, this.nowS());
      return this.#ask<T>({ method: 'GET', at, authorization, ...more });
    });
  }

  /** Uses no lasting pool of connections, because hosts limit the age and traffic of unauthenticated connections. */
  #ask<T>(question: Omit<JsonRequest, 'remedy' | 'alone' | 'young'>): Promise<T> {
    return requestJson<T>(this.#address, { ...question, alone: true, young: this.#young, remedy: REMEDY }).catch(
      nameTheMarket,
    );
  }
}

function nameTheMarket(error: unknown): never {
  throw error instanceof UnreachableError ? error.naming('market') : error;
}

/** Maximum receipts per message, to stay within the market's request size limit. */
export const MAX_RECEIPTS_PER_MESSAGE = 50;
