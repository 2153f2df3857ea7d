import type { HeldBytes } from '../../exchange/protocol/cached-base.ts';
import type { SendScheduler } from '../../exchange/protocol/channel.ts';
import {
  MAX_PARTIAL_TRANSFERS,
  type Packed,
  type PartialTransfer,
  type Reception,
  type Sink,
} from '../../exchange/protocol/frame.ts';
import type { LinkQuality } from '../../exchange/protocol/link-quality.ts';
import { ListeningClock } from '../../exchange/protocol/listening-clock.ts';
import type { CoordinatorMessage, IslandMessage } from '../../exchange/protocol/messages.ts';
import { MODEL_AWAITED } from '../../exchange/protocol/refusal.ts';
import { HelioError } from '../../util/errors.ts';
import type { CoordinatorConnection, Incoming, SlicedUpdate } from '../core/platform.ts';
import { type ConnectionOptions, CoordinatorSocket, type OpenWire } from './coordinator-socket.ts';
import { type ConnectionEnd, describeRoute, type Route, RouteSearch } from './route-search.ts';

/** Number of unread items at which the island stops reading from the socket. */
const MAX_INBOX = 256;
/** Fraction of the heartbeat timeout after which a silent route is dropped. Less than 1 leaves time for failover. */
const TIMEOUT_SHARE = { alone: 1, ofSeveral: 2 / 3 };
/** Consecutive protocol errors per route after which the peer is assumed to be another program or version. */
const MAX_FAULTS = 5;
const TICK_MS = 500;
const MAX_TICK_MS = 2_000;

export interface ReconnectingConnectionOptions {
  readonly openWire: OpenWire;
  /** Routes to the same coordinator, in order of preference, for failover. */
  readonly routes: readonly Route[];
  readonly patienceS: number;
  readonly log: (sentence: string) => void;
  /** Where downloads are assembled. Defaults to memory. */
  readonly sink?: Reception['sink'];
  readonly onWelcome?: ConnectionOptions['onWelcome'];
  /** Base models from earlier runs, which the coordinator need not send again. */
  readonly bases?: { tags(): readonly HeldBytes[]; cached(hash: string, bytes: number): Sink | undefined };
  readonly extend?: ConnectionOptions['extend'];
  readonly slices?: ConnectionOptions['slices'];
  /** Upload bandwidth limiter, if there is a cap. */
  readonly up?: SendScheduler | undefined;
  readonly isFinal?: ConnectionOptions['isFinal'];
  /** Called when a connection has timed out. Other connections on its route are probably dead too. */
  readonly onSilent?: (() => void) | undefined;
  /** Called periodically with the bytes sent and received since the last call. */
  readonly onBytes?: ((bytes: number) => void) | undefined;
}

/** A coordinator connection with a message queue. It reconnects with backoff until `patienceS` elapses. */
export class ReconnectingConnection implements CoordinatorConnection {
  readonly #options: ReconnectingConnectionOptions;
  #search: RouteSearch;
  readonly #clock = new ListeningClock(MAX_TICK_MS, performance.now());
  readonly #ticker = setInterval(() => {
    this.#clock.tick(performance.now());
    this.#reportBytes(this.#connection);
  }, TICK_MS);
  readonly #inbox: { readonly item: Incoming; readonly connection: CoordinatorSocket }[] = [];
  readonly #closing = new AbortController();
  /** The open socket. The session sends only on `#announced`, the one whose `connected` event it has read. */
  #connection: CoordinatorSocket | undefined;
  /** Bytes of this socket already reported to `onBytes`. */
  #reportedBytes = 0;
  #link: LinkQuality | undefined;
  #announced: CoordinatorSocket | undefined;
  /** Downloads that were interrupted when the last socket closed. */
  #partialDownloads: readonly PartialTransfer[] = [];
  #wake: (() => void) | undefined;
  #fault: { readonly error: unknown } | undefined;
  #faults = 0;
  /** Set by a final refusal or `stop`, after which the island does not reconnect. */
  #isOver = false;
  readonly #loggedErrors = new Map<Route, string>();
  #wasAdmitted = false;
  /** Set while the island sleeps; resolves when it should reconnect. */
  #sleep: PromiseWithResolvers<void> | undefined;

  constructor(options: ReconnectingConnectionOptions) {
    this.#options = options;
    this.#search = new RouteSearch(options.routes, options.patienceS, this.#nowMs());
    void this.#keepConnected().catch((error: unknown) => this.#fail(error));
  }

  send(message: IslandMessage): void {
    this.#announced?.send(message);
  }

  async transfer(packed: Packed, from: number): Promise<void> {
    await this.#announced?.transfer(packed, from);
  }

  async upload(update: SlicedUpdate): Promise<void> {
    await this.#announced?.upload(update);
  }

  /** Link quality of the current or last socket; undefined if not measured. */
  get link(): LinkQuality | undefined {
    return this.#connection?.link ?? this.#link;
  }

  get beginnings(): CoordinatorConnection['beginnings'] {
    const partial = this.#partialDownloads.map(({ hash, received }) => ({ hash, bytes: received }));
    return [...partial, ...(this.#options.bases?.tags() ?? [])].slice(0, MAX_PARTIAL_TRANSFERS);
  }

  get route(): Route {
    return this.#search.route;
  }

  wake(): void {
    this.#wake?.();
  }

  async next(timeoutMs: number): Promise<Incoming | 'timeout' | null> {
    const over = (): boolean => this.#closing.signal.aborted || this.#fault !== undefined;
    // A zero timeout, used between steps, only polls. The socket keeps receiving while the trainer thread computes.
    if (this.#inbox.length === 0 && timeoutMs > 0 && !over()) await this.#arrival(timeoutMs);
    const next = this.#inbox.shift();
    if (this.#inbox.length < MAX_INBOX) this.#connection?.resume();
    // The socket may have been replaced during a step. Replies must go to the socket that carried the request.
    if (next?.item.kind === 'connected') this.#announced = next.connection;
    if (next?.item.kind === 'lost') this.#announced = undefined;
    if (next !== undefined) return next.item;
    if (this.#fault !== undefined) throw this.#fault.error;
    return this.#closing.signal.aborted ? null : 'timeout';
  }

  close(): void {
    this.#closing.abort();
    clearInterval(this.#ticker);
    this.#connection?.close();
    this.#sleep?.resolve();
    this.#wake?.();
  }

  sleep(): void {
    this.#sleep ??= Promise.withResolvers();
    this.#connection?.close();
  }

  /** Reconnects after `sleep`, with a fresh reconnect timeout. */
  awaken(): void {
    const { routes, patienceS } = this.#options;
    this.#search = new RouteSearch(routes, patienceS, this.#nowMs());
    this.#sleep?.resolve();
    this.#sleep = undefined;
  }

  /** Reconnects until closed or timed out, except while asleep. */
  async #keepConnected(): Promise<void> {
    while (!this.#isClosed) {
      await this.#sleep?.promise;
      const { ended, fault } = await this.#connect().catch(failedToOpen);
      if (this.#isClosed) return;
      if (ended.silent) this.#options.onSilent?.();
      if (fault !== undefined) this.#countFault(fault);
      else if (ended.joinedMs !== null) this.#faults = 0;
      if (this.#sleep !== undefined) continue;
      const { route } = this.#search;
      const waitMs = this.#search.after(ended, this.#nowMs());
      if (waitMs === null) throw this.#search.unreachable;
      this.#logFailure(route, ended, waitMs);
      await pause(waitMs, this.#closing.signal);
    }
  }

  /** Connects on the current route. Resolves when that connection ends. */
  #connect(): Promise<{ readonly ended: ConnectionEnd; readonly fault: unknown }> {
    const { route, hasOthers, isDetour } = this.#search;
    return new Promise((resolve) => {
      const connection = new CoordinatorSocket(
        {
          openWire: this.#options.openWire,
          route,
          before: this.#partialDownloads,
          ...(this.#options.sink === undefined ? {} : { sink: this.#options.sink }),
          onWelcome: this.#options.onWelcome,
          cachedBase: (hash, bytes) => this.#options.bases?.cached(hash, bytes),
          extend: this.#options.extend,
          slices: this.#options.slices,
          up: this.#options.up,
          isFinal: this.#options.isFinal,
          connectMs: this.#search.connectMs(this.#nowMs()),
          ofLease: hasOthers ? TIMEOUT_SHARE.ofSeveral : TIMEOUT_SHARE.alone,
          nowMs: () => this.#nowMs(),
        },
        {
          opened: () => {
            if (this.#isClosed) return connection.close();
            this.#deliver({ kind: 'connected' }, connection);
          },
          put: (item) => {
            if (item.kind === 'told' && endsParticipation(item.message)) this.#isOver = true;
            if (item.kind === 'told' && item.message.kind === 'admitted') this.#admitted(route, isDetour);
            if (item.kind === 'lost') this.#partialDownloads = connection.beginnings;
            this.#deliver(item, connection);
          },
          ended: (ended, fault) => {
            this.#reportBytes(connection);
            this.#reportedBytes = 0;
            this.#link = connection.link;
            this.#connection = undefined;
            resolve({ ended, fault });
          },
        },
      );
      // Set before the socket opens, so that close() can abort the attempt.
      this.#connection = connection;
    });
  }

  #reportBytes(connection: CoordinatorSocket | undefined): void {
    const bytes = connection?.bytes ?? 0;
    if (bytes <= this.#reportedBytes) return;
    this.#options.onBytes?.(bytes - this.#reportedBytes);
    this.#reportedBytes = bytes;
  }

  #admitted(route: Route, isDetour: boolean): void {
    this.#loggedErrors.clear();
    if (isDetour) this.#options.log(`connected via ${describeRoute(route)}`);
    else if (this.#wasAdmitted) this.#options.log('reconnected');
    this.#wasAdmitted = true;
  }

  /** Protocol errors are retried up to a limit, because the message may have been corrupted in transit. */
  #countFault(fault: unknown): void {
    this.#faults++;
    if (!(fault instanceof HelioError) || this.#faults >= MAX_FAULTS * this.#options.routes.length) throw fault;
  }

  /** Logs each route's error once, until it changes. */
  #logFailure(route: Route, { why, remedy, joinedMs, retryAfterS, toFirst }: ConnectionEnd, waitMs: number): void {
    const { log } = this.#options;
    if (toFirst === true) return log('the relay is available again; reconnecting through it');
    if (joinedMs !== null) return log(`connection lost (${why}); reconnecting to the coordinator`);
    if (this.#loggedErrors.get(route) === why) return;
    this.#loggedErrors.set(route, why);
    if (retryAfterS !== null) log(`${why} Retrying in ${Math.ceil(waitMs / 1000)} s`);
    else
      log(`${describeRoute(route)}: ${why.replace(/\.$/, '')}; retrying.${remedy === undefined ? '' : ` ${remedy}`}`);
  }

  get #isClosed(): boolean {
    return this.#closing.signal.aborted || this.#isOver;
  }

  #nowMs(): number {
    return this.#clock.at(performance.now());
  }

  #fail(error: unknown): void {
    this.#fault ??= { error };
    this.#wake?.();
  }

  #deliver(item: Incoming, connection: CoordinatorSocket): void {
    this.#inbox.push({ item, connection });
    if (this.#inbox.length >= MAX_INBOX) this.#connection?.pause();
    this.#wake?.();
  }

  #arrival(timeoutMs: number): Promise<void> {
    return new Promise((resolve) => {
      const timer = setTimeout(() => this.#wake?.(), timeoutMs);
      this.#wake = () => {
        this.#wake = undefined;
        clearTimeout(timer);
        resolve();
      };
    });
  }
}

/** A training loop answers one refusal by uploading its model, and then connects again. */
const endsParticipation = (message: CoordinatorMessage): boolean =>
  message.kind === 'stop' || (message.kind === 'refused' && message.code !== MODEL_AWAITED);

const pause = (ms: number, signal: AbortSignal): Promise<void> =>
  new Promise((resolve) => {
    if (signal.aborted) return resolve();
    const timer = setTimeout(done, ms);
    function done(): void {
      clearTimeout(timer);
      signal.removeEventListener('abort', done);
      resolve();
    }
    signal.addEventListener('abort', done);
  });

/** Treats an invalid address as a failed attempt, because other routes may be valid. */
const failedToOpen = (error: unknown): { readonly ended: ConnectionEnd; readonly fault: unknown } => {
  const why = error instanceof Error ? error.message : String(error);
  return { ended: { why, heardMs: null, joinedMs: null, silent: false, retryAfterS: null }, fault: undefined };
};
