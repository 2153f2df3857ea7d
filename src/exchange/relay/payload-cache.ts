import { type Content, type Packed, shared } from '../protocol/frame.ts';
import type { Region } from './region.ts';

/** Merged versions cached per fragment, for islands that download slowly. */
const MAX_MERGED = 4;
/** Timeout for a payload from the coordinator. Islands that were waiting for it reconnect. */
const FETCH_TIMEOUT_MS = 600_000;

interface Wait {
  readonly content: Content;
  readonly arrival: PromiseWithResolvers<Packed>;
  readonly timer: NodeJS.Timeout;
}

/** Caches payloads from the coordinator, so that each is downloaded once for all islands of the region. */
export class PayloadCache {
  readonly #region: Region;
  readonly #fetch: (hash: string) => void;
  readonly #cache = new Map<string, Packed>();
  /** Keyed by hash. */
  readonly #waits = new Map<string, Wait>();
  /** Queue of requested hashes. The coordinator sends one payload at a time; the first is in flight. */
  #requested: readonly string[] = [];

  /** @param fetch requests a payload from the coordinator by hash */
  constructor(region: Region, fetch: (hash: string) => void) {
    this.#region = region;
    this.#fetch = fetch;
  }

  /** Resolves when the payload is available. @throws Error if it does not arrive */
  get(content: Content, hash: string): Promise<Packed> {
    const cached = this.#cache.get(hash) ?? this.#whole(content, hash);
    if (cached !== undefined) return Promise.resolve(cached);
    // A merged fragment is pushed once and later evicted. An island that misses it reconnects for the full fragment.
    if (content.kind === 'merged' && content.version <= this.#region.version(content.fragment))
      return Promise.reject(new Error('payload unavailable: a newer version has replaced it'));
    const before = this.#waits.get(hash);
    if (before !== undefined) return before.arrival.promise;
    const arrival = Promise.withResolvers<Packed>();
    // Avoid an unhandled rejection if no island is waiting any more.
    arrival.promise.catch(() => {});
    const timer = setTimeout(() => this.#fail(hash, 'the download timed out'), FETCH_TIMEOUT_MS).unref();
    this.#waits.set(hash, { content, arrival, timer });
    // The coordinator pushes merged fragments without a request.
    if (content.kind !== 'merged') this.#request(hash);
    return arrival.promise;
  }

  put(packed: Packed): void {
    const { content, hash } = packed;
    if (content.kind === 'merged') this.#dropOld(content.fragment);
    // A base model stays in its file: its frames would hold all of it in memory.
    const made = content.kind === 'base' ? packed : shared(packed);
    // Full fragments are not cached here, because `Region` holds them.
    if (content.kind !== 'global') this.#cache.set(hash, made);
    this.#settle(hash, made);
    for (const [other, wait] of this.#waits) {
      const whole = this.#whole(wait.content, other);
      if (whole !== undefined) this.#settle(other, whole);
    }
  }

  /** Handles the coordinator's reply that it no longer has a payload. */
  missing(hash: string): void {
    this.#fail(hash, 'the coordinator has a newer version');
  }

  /** Rejects all pending requests when the coordinator connection closes. */
  close(): void {
    this.#requested = [];
    for (const hash of [...this.#waits.keys()]) this.#fail(hash, 'the connection to the coordinator was lost');
  }

  /** Builds a full fragment from the region's current parameters, if the version matches. */
  #whole(content: Content, hash: string): Packed | undefined {
    if (content.kind !== 'global' || this.#region.version(content.fragment) !== content.version) return undefined;
    return { content, hash, payload: this.#region.whole(content.fragment).payload };
  }

  #dropOld(fragment: number): void {
    const own = [...this.#cache].filter(
      ([, { content }]) => content.kind === 'merged' && content.fragment === fragment,
    );
    for (const [hash] of own.slice(0, Math.max(0, own.length + 1 - MAX_MERGED))) this.#cache.delete(hash);
  }

  #request(hash: string): void {
    this.#requested = [...this.#requested, hash];
    if (this.#requested.length === 1) this.#fetch(hash);
  }

  #settle(hash: string, packed: Packed): void {
    const wait = this.#waits.get(hash);
    this.#done(hash);
    wait?.arrival.resolve(packed);
  }

  #fail(hash: string, why: string): void {
    const wait = this.#waits.get(hash);
    this.#done(hash);
    wait?.arrival.reject(new Error(`payload unavailable: ${why}`));
  }

  #done(hash: string): void {
    clearTimeout(this.#waits.get(hash)?.timer);
    this.#waits.delete(hash);
    const [first] = this.#requested;
    this.#requested = this.#requested.filter((other) => other !== hash);
    if (first === hash && this.#requested[0] !== undefined) this.#fetch(this.#requested[0]);
  }
}
