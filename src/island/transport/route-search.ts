import { backoffMs, withJitter } from '../../util/backoff.ts';
import { HelioError } from '../../util/errors.ts';

export interface Route {
  readonly url: string;
  /** SHA-256 of the pinned certificate, if it is not signed by a CA. */
  readonly fingerprint: string | undefined;
  /** Local address to bind, which selects the uplink. */
  readonly localAddress: string | undefined;
  /** Number of parallel TCP connections. Defaults to one. */
  readonly streams?: number | undefined;
}

export const describeRoute = ({ url, localAddress }: Route): string =>
  `${new URL(url).host}${localAddress === undefined ? '' : ` from ${localAddress}`}`;

export interface RouteError {
  readonly why: string;
  readonly remedy: string | undefined;
  /** The HTTP status, if the server refused the upgrade. */
  readonly status?: number;
}

export interface ConnectionEnd {
  readonly why: string;
  /** How the island's owner can fix the connection error, if known. */
  readonly remedy?: string | undefined;
  /** Times of the coordinator's last message and of admission; null if they did not occur. */
  readonly heardMs: number | null;
  readonly joinedMs: number | null;
  /** The connection timed out, so the next route may be better. */
  readonly silent: boolean;
  /** The coordinator signaled that the first route works again. */
  readonly toFirst?: boolean;
  /** The retry delay in a temporary refusal by the coordinator. */
  readonly retryAfterS: number | null;
  /** An HTTP Retry-After delay. It may come from a proxy, so it does not reset the overall reconnect timeout. */
  readonly routeAfterS?: number | null;
}

/** Backoff between rounds of attempts. It doubles up to a tenth of the outage's duration, within these bounds. */
const FIRST_DELAY_MS = 200;
const MAX_DELAY_MS = { min: 5_000, max: 30_000 };
/** Shorter connections count as failures, so that a coordinator that drops each one is retried with backoff. */
const STEADY_MS = 3_000;
const MAX_RETRY_AFTER_S = 3_600;
const MAX_ROUTE_AFTER_S = 60;
/** Connect timeouts. They grow each round, because the coordinator may be slow rather than down. */
const CONNECT_MS = { min: 3_000, alone: 10_000, ofSeveral: 5_000, max: 20_000 };
const MAX_LISTED = 8;

/**
 * Failover and backoff policy: which route to try next, when, and with what timeout. Every address is tried on every
 * uplink, and only the coordinator itself can refuse for good. `--reconnect-timeout` counts from its last message.
 */
export class RouteSearch {
  readonly #routes: readonly Route[];
  readonly #timeoutMs: number;
  readonly #random: () => number;
  readonly #tried = new Map<Route, ConnectionEnd>();
  #index = 0;
  /** Consecutive failed attempts, over all routes. */
  #failures = 0;
  #backoffs = 0;
  /** The shortest Retry-After in this pass over the routes; null if any route gave none. */
  #roundAfterS: number | null = Number.POSITIVE_INFINITY;
  #heardMs: number;

  /** @param random returns a value in [0, 1) for jitter, so that islands do not reconnect all at once */
  constructor(routes: readonly Route[], timeoutS: number, nowMs: number, random: () => number = Math.random) {
    this.#routes = routes;
    this.#timeoutMs = 1000 * timeoutS;
    this.#heardMs = nowMs;
    this.#random = random;
  }

  get route(): Route {
    return this.#routes[this.#index]!;
  }

  /** Whether a fallback route is in use. */
  get isDetour(): boolean {
    return this.#index > 0;
  }

  get hasOthers(): boolean {
    return this.#routes.length > 1;
  }

  /** Connect timeout for the current route, limited by the remaining reconnect time but never below a minimum. */
  connectMs(nowMs: number): number {
    const rounds = Math.floor(this.#failures / this.#routes.length);
    const leftMs = Math.max(CONNECT_MS.min, this.#timeoutMs - (nowMs - this.#heardMs));
    const first = this.hasOthers ? CONNECT_MS.ofSeveral : CONNECT_MS.alone;
    return Math.min(CONNECT_MS.max, (1 + rounds) * first, leftMs);
  }

  /** Selects the next route after a disconnect. Returns the retry delay, or null after the reconnect timeout. */
  after(ended: ConnectionEnd, nowMs: number): number | null {
    this.#tried.set(this.route, ended);
    if (ended.heardMs !== null) this.#heardMs = Math.max(this.#heardMs, ended.heardMs);
    if (ended.retryAfterS !== null) return this.#retryLater(ended.retryAfterS, nowMs);
    if (ended.toFirst === true) this.#index = 0;
    if (ended.joinedMs !== null && (ended.toFirst === true || nowMs - ended.joinedMs >= STEADY_MS)) {
      this.#failures = 0;
      this.#backoffs = 0;
      this.#roundAfterS = Number.POSITIVE_INFINITY;
      if (ended.silent) this.#advance();
      return ended.silent && this.hasOthers ? 0 : FIRST_DELAY_MS * this.#random();
    }
    this.#failures++;
    if (ended.toFirst !== true) this.#advance();
    const { routeAfterS = null } = ended;
    const before = this.#roundAfterS;
    this.#roundAfterS = before === null || routeAfterS === null ? null : Math.min(before, routeAfterS);
    const roundIsOver = this.#failures % this.#routes.length === 0;
    if (this.#failures >= this.#routes.length && nowMs - this.#heardMs > this.#timeoutMs) return null;
    if (!roundIsOver) return 0;
    const askedMs = 1000 * Math.min(MAX_ROUTE_AFTER_S, this.#roundAfterS ?? 0);
    this.#roundAfterS = Number.POSITIVE_INFINITY;
    return Math.max(this.#backOff(nowMs), askedMs * (1 + 0.25 * this.#random()));
  }

  /** An error that lists the routes tried and why each failed. */
  get unreachable(): HelioError {
    const tried = [...this.#tried].slice(0, MAX_LISTED).map(([route, { why }]) => `${describeRoute(route)} (${why})`);
    const remedies = new Set([...this.#tried.values()].flatMap(({ remedy }) => remedy ?? []));
    const more = this.#tried.size > MAX_LISTED ? `, and ${this.#tried.size - MAX_LISTED} more routes` : '';
    return new HelioError(
      'HELIO-4002',
      `No coordinator answers at ${tried.join('; ')}${more}.`,
      remedies.size > 0
        ? [...remedies].join(' ')
        : 'Check that `heliotrope serve` is running there and that the address is correct, or ask the host for a new invitation.',
    );
  }

  #advance(): void {
    this.#index = (this.#index + 1) % this.#routes.length;
  }

  #backOff(nowMs: number): number {
    const longestMs = Math.min(MAX_DELAY_MS.max, Math.max(MAX_DELAY_MS.min, (nowMs - this.#heardMs) / 10));
    return withJitter(backoffMs(this.#backoffs++, FIRST_DELAY_MS, longestMs), this.#random());
  }

  /** The coordinator itself asked for a later retry, so it is up and this route works. */
  #retryLater(retryAfterS: number, nowMs: number): number {
    this.#heardMs = nowMs;
    const waitMs = 1000 * Math.min(MAX_RETRY_AFTER_S, retryAfterS) * (1 + 0.25 * this.#random());
    return Math.max(waitMs, this.#backOff(nowMs));
  }
}
