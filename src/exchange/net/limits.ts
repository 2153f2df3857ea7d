import { readdirSync, readFileSync } from 'node:fs';

export class TokenBucket {
  readonly #burst: number;
  readonly #perS: number;
  #tokens: number;
  #atMs: number;

  constructor(burst: number, perS: number, nowMs: number) {
    this.#burst = burst;
    this.#perS = perS;
    this.#tokens = burst;
    this.#atMs = nowMs;
  }

  /** Takes a token. @returns whether one was available */
  take(nowMs: number): boolean {
    this.#tokens = Math.min(this.#burst, this.#tokens + ((nowMs - this.#atMs) / 1000) * this.#perS);
    this.#atMs = nowMs;
    if (this.#tokens < 1) return false;
    this.#tokens--;
    return true;
  }

  /** Returns the token of something that proved to be expected. */
  refund(): void {
    this.#tokens = Math.min(this.#burst, this.#tokens + 1);
  }

  /** Whether a token is available, without taking it. */
  has(nowMs: number): boolean {
    return this.#tokens + ((nowMs - this.#atMs) / 1000) * this.#perS >= 1;
  }

  /** Whether the bucket is full again, so that it can be dropped. */
  isFull(nowMs: number): boolean {
    return this.#tokens + ((nowMs - this.#atMs) / 1000) * this.#perS >= this.#burst;
  }
}

export interface Rate {
  readonly burst: number;
  readonly perS: number;
}

const MAX_ADDRESSES = 100_000;
const SWEEP_MS = 1_000;

export class RateByAddress {
  readonly #rate: Rate;
  readonly #addresses = new Map<string, TokenBucket>();
  #sweepMs = 0;

  constructor(rate: Rate) {
    this.#rate = rate;
  }

  /** Whether a token is available, without taking it. */
  has(address: string, nowMs: number): boolean {
    return this.#addresses.get(address)?.has(nowMs) ?? true;
  }

  refund(address: string): void {
    this.#addresses.get(address)?.refund();
  }

  take(address: string, nowMs: number): boolean {
    if (this.#addresses.size >= MAX_ADDRESSES && nowMs >= this.#sweepMs) {
      this.#sweepMs = nowMs + SWEEP_MS;
      for (const [known, bucket] of this.#addresses) if (bucket.isFull(nowMs)) this.#addresses.delete(known);
    }
    let bucket = this.#addresses.get(address);
    if (bucket === undefined) {
      if (this.#addresses.size >= MAX_ADDRESSES) return false;
      bucket = new TokenBucket(this.#rate.burst, this.#rate.perS, nowMs);
      this.#addresses.set(address, bucket);
    }
    return bucket.take(nowMs);
  }
}

/** Message rate limits for admitted islands and for unauthenticated clients. */
const MESSAGES: Rate = { burst: 2_000, perS: 200 };
const UNAUTHENTICATED_MESSAGES: Rate = { burst: 8, perS: 1 };

export const messageLimit = (nowMs: number): TokenBucket => new TokenBucket(MESSAGES.burst, MESSAGES.perS, nowMs);
export const unauthenticatedLimit = (nowMs: number): TokenBucket =>
  new TokenBucket(UNAUTHENTICATED_MESSAGES.burst, UNAUTHENTICATED_MESSAGES.perS, nowMs);

/** Limits on unauthenticated connections ("strangers"). */
export interface ConnectionLimits {
  /** Total connections, including islands. */
  readonly sockets: number;
  /** Unauthenticated connections, in total and per address. */
  readonly strangers: number;
  readonly strangersPerAddress: number;
  /** The byte limit and timeout of each unauthenticated connection. */
  readonly bytes: number;
  readonly patienceMs: number;
  /** New connections per address. After a power cut, many islands behind one router reconnect at once. */
  readonly connections: Rate;
  /** The rate of refused join attempts that an address may reach before it is blocked. */
  readonly refusals: Rate;
  /** HTTP requests per address; one connection may carry many. */
  readonly requests: Rate;
  /** Under overload: the limit for an address to count as low-rate, and the total accepted from such addresses. */
  readonly quiet: Rate;
  readonly quietInAll: Rate;
  /** Under overload: the total rate accepted from all other addresses that never authenticated. */
  readonly pressed: Rate;
}

const MAX_SOCKETS = 20_000;
/** File descriptors reserved for the stores and libraries. */
const RESERVED_DESCRIPTORS = 64;
/** The assumed descriptor limit if the system does not report one. */
const DEFAULT_DESCRIPTORS = 1_024;

/** Derives the limits from the process's maximum and currently open file descriptors. */
export function connectionLimits({ most, open } = descriptors()): ConnectionLimits {
  const sockets = Math.max(16, Math.min(MAX_SOCKETS, most - open - RESERVED_DESCRIPTORS));
  const strangers = Math.min(2_000, Math.ceil(sockets / 2));
  return {
    sockets,
    strangers,
    strangersPerAddress: Math.max(8, Math.ceil(strangers / 4)),
    bytes: 64 * 1024,
    patienceMs: 12_000,
    connections: { burst: 2_000, perS: 50 },
    refusals: { burst: 100, perS: 2 },
    requests: { burst: 200, perS: 20 },
    quiet: { burst: 8, perS: 0.5 },
    quietInAll: { burst: 100, perS: 100 },
    pressed: { burst: 50, perS: 50 },
  };
}

/** Reads the descriptor limit on Linux. Node raises the soft limit to the hard limit at startup. */
function descriptors(): { readonly most: number; readonly open: number } {
  try {
    const softLimit = /^Max open files\s+(\d+|unlimited)/m.exec(readFileSync('/proc/self/limits', 'utf8'))?.[1];
    return {
      most: softLimit === 'unlimited' ? MAX_SOCKETS * 2 : Number(softLimit),
      open: readdirSync('/proc/self/fd').length,
    };
  } catch {
    return { most: DEFAULT_DESCRIPTORS, open: 64 };
  }
}
