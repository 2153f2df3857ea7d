import { BlockList, isIPv6 } from 'node:net';
import { networkInterfaces } from 'node:os';
import { rateLimitKey } from '../address.ts';

/**
 * Rate-limits guesses of a join code, which has {@link CODE_BITS} bits. Every exchange counts as a guess when it
 * starts, and is refunded if the code was right.
 *
 * An attacker must not lock out legitimate users, so there are two shared limits: one for addresses with few wrong
 * guesses, and a slower one for the rest. Exhausting the first takes a new address for every {@link KNOWN_AFTER}
 * guesses.
 */

/** A burst size, and the refill interval. */
interface Rate {
  readonly burst: number;
  readonly everyMs: number;
}

const PER_ADDRESS: Rate = { burst: 10, everyMs: 60_000 };
const FRESH: Rate = { burst: 60, everyMs: 10_000 };
const KNOWN: Rate = { burst: 20, everyMs: 60_000 };
/** Wrong guesses after which an address uses the slower limit, until a day after its last guess. */
const KNOWN_AFTER = 3;
const REMEMBER_MS = 86_400_000;

/** The most join code guesses per day that the rate limits allow, over all addresses. */
export const GUESSES_PER_DAY = 86_400_000 / FRESH.everyMs + 86_400_000 / KNOWN.everyMs;

export interface Guess {
  readonly block: string;
  readonly lane: 'fresh' | 'known';
}

interface Guesser {
  /** When this address's token bucket is full again, as in the generic cell rate algorithm (ITU-T I.371). */
  fullMs: number;
  wrong: number;
  lastMs: number;
}

export class GuessLimiter {
  /** Join-code attempts by address, least recently used first. The rate limits bound the map's size. */
  readonly #guessers = new Map<string, Guesser>();
  readonly #lanes = { fresh: { rate: FRESH, fullMs: 0 }, known: { rate: KNOWN, fullMs: 0 } };

  /** Counts a join-code attempt as wrong until it is refunded. @returns the attempt, or the seconds to wait */
  take(address: string, nowMs: number): Guess | { readonly afterS: number } {
    this.#forget(nowMs);
    const block = rateLimitKey(address);
    const guesser = this.#guessers.get(block) ?? { fullMs: 0, wrong: 0, lastMs: nowMs };
    const lane = guesser.wrong < KNOWN_AFTER ? 'fresh' : 'known';
    const shared = this.#lanes[lane];
    const waitMs = Math.max(wait(guesser.fullMs, PER_ADDRESS, nowMs), wait(shared.fullMs, shared.rate, nowMs));
    if (waitMs > 0) return { afterS: Math.ceil(waitMs / 1_000) };
    guesser.fullMs = Math.max(nowMs, guesser.fullMs) + PER_ADDRESS.everyMs;
    shared.fullMs = Math.max(nowMs, shared.fullMs) + shared.rate.everyMs;
    guesser.wrong++;
    guesser.lastMs = nowMs;
    this.#guessers.delete(block);
    this.#guessers.set(block, guesser);
    return { block, lane };
  }

  /** Refunds a join-code attempt that was correct, so that it does not count toward the rate limit. */
  giveBack({ block, lane }: Guess): void {
    const [guesser, shared] = [this.#guessers.get(block), this.#lanes[lane]];
    shared.fullMs -= shared.rate.everyMs;
    if (guesser === undefined) return;
    guesser.fullMs -= PER_ADDRESS.everyMs;
    guesser.wrong--;
  }

  #forget(nowMs: number): void {
    for (const [block, { lastMs }] of this.#guessers) {
      if (nowMs - lastMs < REMEMBER_MS) return;
      this.#guessers.delete(block);
    }
  }
}

/** Milliseconds until the next guess is allowed. */
const wait = (fullMs: number, { burst, everyMs }: Rate, nowMs: number): number =>
  Math.max(0, fullMs - nowMs - (burst - 1) * everyMs);

/** An IPv4 address mapped into IPv6 counts as IPv4; the zone of a link-local address is ignored. */
const withoutZone = (address: string): string => address.replace(/%.*$/, '').replace(/^::ffff:(?=\d+\.)/i, '');

/** Whether an address is private, link-local, loopback, or in a local subnet, as any multicast client's is. */
export function isLocal(address: string): boolean {
  const local = new BlockList();
  for (const [network, bits] of PRIVATE) local.addSubnet(network, bits, network.includes(':') ? 'ipv6' : 'ipv4');
  for (const { address: own, cidr, family } of Object.values(networkInterfaces()).flatMap((list) => list ?? [])) {
    const bits = Number(cidr?.split('/')[1] ?? Number.NaN);
    if (bits >= MIN_NETWORK_BITS) local.addSubnet(own, bits, family === 'IPv6' ? 'ipv6' : 'ipv4');
  }
  const plain = withoutZone(address);
  return plain !== '' && local.check(plain, isIPv6(plain) ? 'ipv6' : 'ipv4');
}

/** An interface with a shorter prefix is a route, not a local network. */
const MIN_NETWORK_BITS = 8;
const PRIVATE: readonly (readonly [network: string, bits: number])[] = [
  ['127.0.0.0', 8],
  ['10.0.0.0', 8],
  ['172.16.0.0', 12],
  ['192.168.0.0', 16],
  ['169.254.0.0', 16],
  ['::1', 128],
  ['fc00::', 7],
  ['fe80::', 10],
];
