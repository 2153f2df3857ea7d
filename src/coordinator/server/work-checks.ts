import type { EncodedFragment, Transfer } from '../../protocol/frame.ts';
import type { SignedWork } from '../../protocol/work.ts';
import type { Peer } from './peer.ts';

/**
 * Verifies islands' work by recomputing it; implemented by a host that pays for the work. The coordinator supplies the
 * inputs.
 */
export interface WorkChecks {
  /** Whether islands with this invitation are verified, and so must commit to each round's starting state. */
  isChecked(invitation: string | null): invitation is string;
  /** Whether to recompute this update. The island is never told of a check that it passed. */
  picks(work: Picked, invitation: string): boolean;
  check(work: HandedInWork): void;
}

export type Picked = Pick<HandedInWork, 'key' | 'tokens'>;

/** A pending update, with everything needed to recompute it. */
export interface HandedInWork {
  readonly island: string;
  readonly key: string;
  /** The island's self-reported device. */
  readonly device: string | undefined;
  readonly shard: { readonly index: number; readonly count: number };
  /** The global parameters that the round started from, with their version and run step. */
  readonly parameters: Promise<EncodedFragment>;
  readonly version: number;
  readonly runStep: number;
  readonly round: number;
  readonly steps: number;
  readonly tokens: number;
  readonly update: EncodedFragment;
  /** Content hash of the update, which the island has signed. */
  readonly hash: string;
  readonly work: SignedWork;
  /** Requests the optimizer state that the round started from. */
  readonly moments: () => Promise<Shown>;
  /** Bans the island. */
  readonly refute: (reason: string) => void;
}

/** Maximum size of a verified round, as a multiple of the inner steps. Matches the maximum speedup in `claims.ts`. */
export const MOST_ROUNDS = 64;

/**
 * Timeout for the optimizer state, which queues behind other uploads: a fixed time, plus the transfer at this
 * bandwidth.
 */
const ANSWER_TIMEOUT_MS = 120_000;
const BITS_PER_S = 4e6;
/** Size limit of the optimizer state: two float32 moments per parameter, plus metadata. */
const BYTES_PER_ELEMENT = 8;
const METADATA_BYTES = 4_096;

/**
 * The optimizer state, or why it is missing: the connection closed (`cut-off`), or the island did not answer
 * (`not-shown`).
 */
export type Shown = Uint8Array | 'cut-off' | 'not-shown';

/** Pending requests for islands' optimizer state. Unrequested uploads are ignored. */
export class AskedMoments {
  readonly #mostBytes: number;
  /** By island and hash: on a slow link, a new request can precede the previous answer. */
  readonly #asked = new Map<string, Map<string, (shown: Shown) => void>>();

  /** @param elements the number of trained parameters */
  constructor(elements: number) {
    this.#mostBytes = BYTES_PER_ELEMENT * elements + METADATA_BYTES;
  }

  ask(peer: Peer, island: string, hash: string): Promise<Shown> {
    if (peer.socket.readyState !== peer.socket.OPEN) return Promise.resolve('cut-off');
    const { promise, resolve } = Promise.withResolvers<Shown>();
    const asked = this.#asked.get(island) ?? new Map<string, (shown: Shown) => void>();
    this.#asked.set(island, asked);
    const mostMs = ANSWER_TIMEOUT_MS + (8_000 * this.#mostBytes) / BITS_PER_S;
    const timer = setTimeout(() => answer('not-shown'), mostMs).unref();
    const answer = (shown: Shown): void => {
      clearTimeout(timer);
      asked.delete(hash);
      resolve(shown);
    };
    asked.get(hash)?.('not-shown');
    asked.set(hash, answer);
    peer.channel.send({ kind: 'show-moments', hash });
    return promise;
  }

  /** Whether to buffer an upload from this peer. */
  begins({ name }: Peer): boolean {
    return name !== undefined && (this.#asked.get(name)?.size ?? 0) > 0;
  }

  get mostBytes(): number {
    return this.#mostBytes;
  }

  take(island: string, { hash, payload }: Transfer): void {
    this.#asked.get(island)?.get(hash)?.(payload);
  }

  /** Fails the pending requests of a disconnected island. */
  forget(island: string): void {
    for (const answer of [...(this.#asked.get(island)?.values() ?? [])]) answer('cut-off');
    this.#asked.delete(island);
  }
}
