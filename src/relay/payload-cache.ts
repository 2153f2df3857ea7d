import type { Content, Packed } from '../protocol/frame.ts';
import { shared } from '../protocol/frame.ts';
import type { Region } from './region.ts';

/** Merged fragments that are kept of each, for islands that are slow to take them. */
const MOST_MERGED = 4;
/** A payload that has not come in this time does not come: who waits for it connects anew. */
const PATIENCE_MS = 600_000;

interface Wait {
  readonly content: Content;
  readonly arrival: PromiseWithResolvers<Packed>;
  readonly timer: NodeJS.Timeout;
}

/** Payloads that the coordinator has sent once, for all islands of the region. */
export class Shelf {
  readonly #region: Region;
  readonly #fetch: (hash: string) => void;
  readonly #kept = new Map<string, Packed>();
  /** By hash. */
  readonly #waits = new Map<string, Wait>();
  /** The coordinator sends one at a time of what is asked for; the first of these is under way. */
  #asked: readonly string[] = [];

  /** @param fetch asks the coordinator for a payload by its hash */
  constructor(region: Region, fetch: (hash: string) => void) {
    this.#region = region;
    this.#fetch = fetch;
  }

  /** A payload for an island, once it is here. @throws Error when it does not come */
  get(content: Content, hash: string): Promise<Packed> {
    const kept = this.#kept.get(hash) ?? this.#whole(content, hash);
    if (kept !== undefined) return Promise.resolve(kept);
    // What is merged comes once, and is kept for a while: whoever hears of it later has the newest as such.
    if (content.kind === 'merged' && content.version <= this.#region.version(content.fragment))
      return Promise.reject(new Error('a payload is not here: there are newer ones'));
    const before = this.#waits.get(hash);
    if (before !== undefined) return before.arrival.promise;
    const arrival = Promise.withResolvers<Packed>();
    // Whoever waits hears of it; where nobody does any more, it is no error.
    arrival.promise.catch(() => {});
    const timer = setTimeout(() => this.#fail(hash, 'it did not come in time'), PATIENCE_MS).unref();
    this.#waits.set(hash, { content, arrival, timer });
    // What is merged comes by itself.
    if (content.kind !== 'merged') this.#ask(hash);
    return arrival.promise;
  }

  /** The coordinator has sent one. */
  put(packed: Packed): void {
    const { content, hash } = packed;
    if (content.kind === 'merged') this.#dropOld(content.fragment);
    // A fragment as it is now is in the region.
    const made = shared(packed);
    if (content.kind !== 'global') this.#kept.set(hash, made);
    this.#settle(hash, made);
    for (const [other, wait] of this.#waits) {
      const whole = this.#whole(wait.content, other);
      if (whole !== undefined) this.#settle(other, whole);
    }
  }

  /** The coordinator does not have it any more. */
  missing(hash: string): void {
    this.#fail(hash, 'the coordinator has a newer one');
  }

  /** The connection to the coordinator is over. */
  close(): void {
    this.#asked = [];
    for (const hash of [...this.#waits.keys()]) this.#fail(hash, 'the connection to the coordinator was lost');
  }

  /** A fragment as it is now is made of what is here. */
  #whole(content: Content, hash: string): Packed | undefined {
    if (content.kind !== 'global' || this.#region.version(content.fragment) !== content.version) return undefined;
    return { content, hash, payload: this.#region.whole(content.fragment).payload };
  }

  #dropOld(fragment: number): void {
    const own = [...this.#kept].filter(([, { content }]) => content.kind === 'merged' && content.fragment === fragment);
    for (const [hash] of own.slice(0, Math.max(0, own.length + 1 - MOST_MERGED))) this.#kept.delete(hash);
  }

  #ask(hash: string): void {
    this.#asked = [...this.#asked, hash];
    if (this.#asked.length === 1) this.#fetch(hash);
  }

  #settle(hash: string, packed: Packed): void {
    const wait = this.#waits.get(hash);
    this.#done(hash);
    wait?.arrival.resolve(packed);
  }

  #fail(hash: string, why: string): void {
    const wait = this.#waits.get(hash);
    this.#done(hash);
    wait?.arrival.reject(new Error(`a payload is not here: ${why}`));
  }

  #done(hash: string): void {
    clearTimeout(this.#waits.get(hash)?.timer);
    this.#waits.delete(hash);
    const [first] = this.#asked;
    this.#asked = this.#asked.filter((other) => other !== hash);
    if (first === hash && this.#asked[0] !== undefined) this.#fetch(this.#asked[0]);
  }
}
