import { networksOf, rateLimitKey } from '../../exchange/net/address.ts';
import { RefusedForNow } from '../../exchange/protocol/refusal.ts';
import { HelioError } from '../../util/errors.ts';
import type { Hello, Peer } from './peer.ts';

/** How long the host has to answer before a request to join expires. */
export const JOIN_REQUEST_MS = 600_000;
const MAX_JOIN_REQUESTS = 100;
const MAX_PER_ADDRESS = 5;
/** Minimum age before a request can be evicted, so that the host has time to see it. */
const SEEN_MS = 60_000;
/** How long a declined key is blocked. An address is blocked after several declined requests. */
const DECLINED_MS = 3_600_000;
const MAX_DECLINED_PER_ADDRESS = 3;
const MAX_REMEMBERED = 10_000;
/** Retry delays: when the list is full, and when the island's previous connection is still open. */
const FULL_S = 60;
const CONNECTION_S = 15;

interface PendingRequest {
  readonly peer: Peer;
  readonly hello: Hello;
  readonly address: string;
  readonly networks: readonly string[];
  readonly sinceMs: number;
  /** The expiry timer. Cleared when the request is removed, so that the timer does not keep it in memory. */
  readonly timer: NodeJS.Timeout;
}

/** Pending requests from islands without an invitation. No address can crowd out the requests of others. */
export class JoinRequests {
  /** Join requests that await the host's approval, by public key, oldest first. */
  readonly #pending = new Map<string, PendingRequest>();
  /** When the host declined join requests, by public key and by address. */
  readonly #declined = new Map<string, readonly number[]>();
  readonly #nowMs: () => number;

  constructor(nowMs: () => number) {
    this.#nowMs = nowMs;
  }

  get list(): readonly JoinRequest[] {
    return [...this.#pending.values()].map(({ peer: { address }, hello: { island, key } }) => ({
      island,
      key,
      address,
    }));
  }

  /** `expire` is called on timeout or eviction. Throws HELIO-4003 for a blocked key or address, or a full list. */
  add(peer: Peer, hello: Hello, expire: (key: string) => void): JoinRequest {
    const { island, key } = hello;
    const address = rateLimitKey(peer.address);
    if (this.#timesDeclined(key) > 0 || this.#timesDeclined(address) >= MAX_DECLINED_PER_ADDRESS)
      throw blocked('The host declined this island, or others from its address.');
    if (this.#pending.has(key))
      throw retryLater('This island already has a pending request on another connection.', CONNECTION_S);
    const from = Map.groupBy(this.#pending.values(), (waiting) => waiting.address);
    if ((from.get(address)?.length ?? 0) >= MAX_PER_ADDRESS)
      throw retryLater('Too many islands at this address are asking to join.', FULL_S);
    if (this.#pending.size >= MAX_JOIN_REQUESTS) {
      const last = this.#toEvict(networksOf(peer.address));
      if (last === undefined) throw retryLater('Too many islands are asking to join.', FULL_S);
      expire(last.hello.key);
    }
    const timer = setTimeout(() => expire(key), JOIN_REQUEST_MS).unref();
    const networks = networksOf(peer.address);
    this.#pending.set(key, { peer, hello, address, networks, sinceMs: this.#nowMs(), timer });
    return { island, key, address: peer.address };
  }

  /** Removes a request. `key` is a key prefix for requests of the same name. Throws HELIO-4003 if ambiguous. */
  take(island: string, key: string | undefined): PendingRequest | undefined {
    const named = [...this.#pending.values()].filter(
      ({ hello }) => hello.island === island && (key === undefined || hello.key.startsWith(key)),
    );
    if (named.length > 1) {
      const keys = named.map(({ hello }) => hello.key.slice(0, 8)).join(', ');
      throw new HelioError(
        'HELIO-4003',
        `${named.length} islands ask to join as ${island}.`,
        `Select one by its key: ${keys}.`,
      );
    }
    const [request] = named;
    return request && this.takeKey(request.hello.key);
  }

  takeKey(key: string): PendingRequest | undefined {
    const request = this.#pending.get(key);
    clearTimeout(request?.timer);
    this.#pending.delete(key);
    return request;
  }

  decline({ hello: { key }, address }: PendingRequest): void {
    const nowMs = this.#nowMs();
    for (const keyOrAddress of [key, address]) this.#declined.set(keyOrAddress, [...this.#recent(keyOrAddress), nowMs]);
    for (const keyOrAddress of this.#declined.keys()) {
      if (this.#declined.size <= MAX_REMEMBERED && this.#timesDeclined(keyOrAddress) > 0) break;
      this.#declined.delete(keyOrAddress);
    }
  }

  /**
   * The request to evict: the oldest from the address, or else the network, with the most requests, since an attacker's
   * addresses tend to share few networks. If requests are spread evenly, the oldest one that the host had time to see.
   */
  #toEvict(networks: readonly string[]): PendingRequest | undefined {
    for (const [width, network] of networks.entries()) {
      const crowds = Map.groupBy(this.#pending.values(), (waiting) => waiting.networks[width]!);
      const [largest] = [...crowds.values()].toSorted((a, b) => b.length - a.length);
      if (largest!.length > (crowds.get(network)?.length ?? 0) + 1) return largest![0];
    }
    const [oldest] = this.#pending.values();
    return oldest !== undefined && this.#nowMs() - oldest.sinceMs > SEEN_MS ? oldest : undefined;
  }

  forget(peer: Peer): void {
    for (const [key, request] of this.#pending) if (request.peer === peer) this.takeKey(key);
  }

  #timesDeclined(keyOrAddress: string): number {
    return this.#recent(keyOrAddress).length;
  }

  #recent(keyOrAddress: string): readonly number[] {
    const nowMs = this.#nowMs();
    return (this.#declined.get(keyOrAddress) ?? []).filter((atMs) => nowMs - atMs < DECLINED_MS);
  }
}

const retryLater = (what: string, afterS: number): RefusedForNow =>
  new RefusedForNow(
    what,
    'The island retries automatically. An invitation avoids the wait: `heliotrope invite`.',
    afterS,
  );
const blocked = (what: string): HelioError =>
  new HelioError('HELIO-4003', what, 'Ask the host for an invitation: `heliotrope invite`.');

/** A request to join from an unknown island without an invitation. */
export interface JoinRequest {
  readonly island: string;
  readonly key: string;
  readonly address: string;
}
