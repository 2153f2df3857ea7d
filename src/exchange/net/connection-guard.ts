import type { Socket } from 'node:net';
import { rateLimitKey } from './address.ts';
import { type ConnectionLimits, RateByAddress, TokenBucket } from './limits.ts';
import { streamsOf } from './stream-bundle.ts';

/** Reasons for rejecting a connection, used as metric labels. */
const TURNED_AWAY = [
  'gone',
  'rate',
  'crowded',
  'full',
  'silent',
  'too-much',
  'malformed',
  'path',
  'host',
  'origin',
  'refused-before',
  'pressed',
] as const;
export type RejectionReason = (typeof TURNED_AWAY)[number];

/** Maximum remembered addresses of authenticated clients. */
const MAX_MEMBERS = 20_000;

interface PendingConnection {
  /** The remote address and port at the time of connecting. */
  readonly end: string;
  readonly socket: Socket;
  /** The remote address as used for rate limiting. */
  address: string;
  timer: NodeJS.Timeout;
}

/**
 * Limits unauthenticated connections ("strangers"): idle sockets, HTTP requests, and islands before their hello is
 * verified. It bounds each one's bytes and lifetime, and their number per address and in total. At a limit, the oldest
 * connection of the busiest address is closed, so that a prompt client still gets in.
 */
export class ConnectionGuard {
  readonly #limits: ConnectionLimits;
  readonly #nowMs: () => number;
  readonly #turnedAway: (why: RejectionReason) => void;
  readonly #pending = new Set<PendingConnection>();
  /** By remote address and port: with TLS one connection has two sockets, the raw one and the encrypted one. */
  readonly #byEnd = new Map<string, PendingConnection>();
  readonly #byAddress = new Map<string, Set<PendingConnection>>();
  readonly #connections: RateByAddress;
  readonly #refusals: RateByAddress;
  readonly #requests: RateByAddress;
  /** Addresses from which a client has authenticated, most recent last. */
  readonly #members = new Set<string>();
  readonly #spare: TokenBucket;
  /** Identifies addresses that connect rarely, such as islands that have yet to authenticate after a restart. */
  readonly #quiet: RateByAddress;
  readonly #quietInAll: TokenBucket;
  #hosts: ReadonlySet<string> = new Set();
  #isOverloaded = false;
  #newest: string | undefined;
  #sockets = 0;

  /** @param members authenticated addresses from an earlier process */
  constructor(
    limits: ConnectionLimits,
    nowMs: () => number,
    turnedAway: (why: RejectionReason) => void,
    members: readonly string[] = [],
  ) {
    for (const address of members.slice(-MAX_MEMBERS)) this.#members.add(address);
    this.#limits = limits;
    this.#nowMs = nowMs;
    this.#turnedAway = turnedAway;
    this.#connections = new RateByAddress(limits.connections);
    this.#refusals = new RateByAddress(limits.refusals);
    this.#requests = new RateByAddress(limits.requests);
    this.#quiet = new RateByAddress(limits.quiet);
    this.#quietInAll = new TokenBucket(limits.quietInAll.burst, limits.quietInAll.perS, nowMs());
    this.#spare = new TokenBucket(limits.pressed.burst, limits.pressed.perS, nowMs());
  }

  get strangers(): number {
    return this.#pending.size;
  }

  /** The rate-limit keys of authenticated addresses, most recent last. */
  get members(): readonly string[] {
    return [...this.#members];
  }

  /** The address that authenticated most recently in this process. */
  get newest(): string | undefined {
    return this.#newest;
  }

  get sockets(): number {
    return this.#sockets;
  }

  /**
   * Registers a new connection, or closes it at once if it exceeds a limit.
   * @param isOfProxy whether it comes from a reverse proxy, whose clients are limited instead ({@link cameFrom})
   */
  arrived(socket: Socket, isOfProxy = false): void {
    // A connection reset must not crash the process.
    socket.on('error', () => socket.destroy());
    const { remoteAddress } = socket;
    // A connection that was reset before being accepted has no remote address.
    if (remoteAddress === undefined) return this.#close(socket, 'gone');
    const address = rateLimitKey(remoteAddress);
    // Authenticated connections are never evicted for a new one.
    if (this.#sockets >= this.#limits.sockets && !this.#closeOldest(this.#busiest()))
      return this.#close(socket, 'full');
    const nowMs = this.#nowMs();
    const isOfHost = isOfProxy || this.#hosts.has(address);
    if (!isOfHost && !this.#connections.take(address, nowMs)) return this.#close(socket, 'rate');
    const isQuiet = this.#quiet.take(address, nowMs);
    if (this.#isOverloaded && !isOfHost && !this.#members.has(address) && !this.#spareFor(isQuiet).take(nowMs))
      return this.#close(socket, 'pressed');
    this.#sockets++;
    this.#makeRoom(address);
    const pending = this.#add(socket, address);
    socket.once('close', () => {
      this.#sockets--;
      this.#forget(pending);
    });
  }

  /** Exempts the cluster's hosts, which proxy many clients. Each client is limited instead ({@link cameFrom}). */
  trust(addresses: readonly string[]): void {
    this.#hosts = new Set(addresses.map(rateLimitKey));
  }

  /** Counts a proxied connection against the client's address instead of the proxy's. */
  cameFrom(socket: Socket, remoteAddress: string): void {
    const pending = this.#byEnd.get(endOf(socket));
    const address = rateLimitKey(remoteAddress);
    if (pending === undefined || pending.address === address) return;
    this.#leaveAddress(pending);
    pending.address = address;
    this.#makeRoom(address);
    this.#byAddress.set(address, (this.#byAddress.get(address) ?? new Set()).add(pending));
  }

  /** Stops limiting a connection that is proxied to another host, which applies its own limits. */
  pass(socket: Socket): void {
    for (const pending of this.#pendingOf(socket)) this.#forget(pending);
  }

  /** Marks a connection as authenticated, which lifts its timeout and byte limit. */
  letIn(socket: Socket): void {
    const [pending] = this.#pendingOf(socket);
    if (pending === undefined) return;
    this.pass(socket);
    const { address } = pending;
    this.#newest = address;
    this.#members.delete(address);
    this.#members.add(address);
    const [oldest] = this.#members;
    if (this.#members.size > MAX_MEMBERS) this.#members.delete(oldest!);
  }

  /**
   * Turns load shedding on or off. Under overload, addresses that never authenticated get only a few connections per
   * second, with low-rate addresses first; the rest are closed at once.
   */
  press(isOverloaded: boolean): void {
    this.#isOverloaded = isOverloaded;
  }

  /** Enforces the byte limit, so that no large message is buffered before authentication. */
  watch(socket: Socket): void {
    const pending = this.#byEnd.get(endOf(socket));
    const checkBytes = (): void => {
      if (pending === undefined || !this.#pending.has(pending)) socket.removeListener('data', checkBytes);
      else if (socket.bytesRead > this.#limits.bytes) this.#close(socket, 'too-much');
    };
    socket.on('data', checkBytes);
  }

  /** Extends the timeout of an island's connection while it awaits approval by the host's operator. */
  waits(socket: Socket, forMs: number): void {
    for (const pending of this.#pendingOf(socket)) {
      clearTimeout(pending.timer);
      pending.timer = this.#closeAfter(pending.socket, forMs);
    }
  }

  #pendingOf(socket: Socket): readonly PendingConnection[] {
    return streamsOf(socket).flatMap((stream) => this.#byEnd.get(endOf(stream)) ?? []);
  }

  refused(address: string): void {
    this.#refusals.take(rateLimitKey(address), this.#nowMs());
  }

  /** Whether an address may try to join: false while it is blocked after too many refusals. */
  mayAsk(address: string): boolean {
    if (this.#refusals.has(rateLimitKey(address), this.#nowMs())) return true;
    this.#turnedAway('refused-before');
    return false;
  }

  /** Counts an HTTP request. @returns whether it is within the address's rate limit */
  mayRequest(address: string): boolean {
    return this.#requests.take(rateLimitKey(address), this.#nowMs());
  }

  /** Takes a request, and the connection that carried only it, off the address's rate limits. */
  refund(address: string): void {
    for (const rates of [this.#requests, this.#connections]) rates.refund(rateLimitKey(address));
  }

  #add(socket: Socket, address: string): PendingConnection {
    const end = endOf(socket);
    const pending = { end, socket, address, timer: this.#closeAfter(socket, this.#limits.patienceMs) };
    this.#pending.add(pending);
    this.#byEnd.set(end, pending);
    const others = this.#byAddress.get(address);
    if (others === undefined) this.#byAddress.set(address, new Set([pending]));
    else others.add(pending);
    return pending;
  }

  #closeAfter(socket: Socket, ms: number): NodeJS.Timeout {
    return setTimeout(() => this.#close(socket, 'silent'), ms).unref();
  }

  #makeRoom(address: string): void {
    const own = this.#byAddress.get(address);
    if (own !== undefined && own.size >= this.#limits.strangersPerAddress) this.#closeOldest(own);
    if (this.#pending.size < this.#limits.strangers) return;
    this.#closeOldest(this.#busiest());
  }

  /** The token bucket for new addresses under overload. It is shared, since one attacker may have many addresses. */
  #spareFor(isQuiet: boolean): TokenBucket {
    return isQuiet ? this.#quietInAll : this.#spare;
  }

  /** All unauthenticated connections of the remote address that has the most of them. */
  #busiest(): ReadonlySet<PendingConnection> {
    let busiest: ReadonlySet<PendingConnection> = new Set();
    for (const some of this.#byAddress.values()) if (some.size > busiest.size) busiest = some;
    return busiest;
  }

  /** @returns whether a connection was closed */
  #closeOldest(of: ReadonlySet<PendingConnection>): boolean {
    const [oldest] = of;
    if (oldest === undefined) return false;
    this.#forget(oldest);
    this.#close(oldest.socket, 'crowded');
    return true;
  }

  #close(socket: Socket, why: RejectionReason): void {
    this.#turnedAway(why);
    socket.destroy();
  }

  #forget(pending: PendingConnection): void {
    if (!this.#pending.delete(pending)) return;
    clearTimeout(pending.timer);
    const { end } = pending;
    // A port may be reused before its previous connection's close event arrives.
    if (this.#byEnd.get(end) === pending) this.#byEnd.delete(end);
    this.#leaveAddress(pending);
  }

  #leaveAddress(pending: PendingConnection): void {
    const others = this.#byAddress.get(pending.address)!;
    others.delete(pending);
    if (others.size === 0) this.#byAddress.delete(pending.address);
  }
}

const endOf = ({ remoteAddress, remotePort }: Socket): string => `${remoteAddress} ${remotePort}`;
