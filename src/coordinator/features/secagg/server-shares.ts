import { fromBase64 } from '../../../protocol/identity.ts';
import type { IslandMessage } from '../../../protocol/messages.ts';
import type { SignedWork } from '../../../protocol/secure-sum.ts';
import { SpillBuffer } from '../../aggregation/spill-buffer.ts';

export type Shares = IslandMessage & { readonly kind: 'shares' };

interface Announced {
  /** The hash of the update that the shares belong to. */
  readonly hash: string;
  readonly commitments: Uint8Array;
  /** By committee position; kept in base64url, as they are forwarded unchanged. */
  readonly sealed: readonly (() => Uint8Array)[];
}

/** Shares beyond this size spill to a file. A sum of 1,000 participants has about 200 MB. */
const IN_MEMORY_BYTES = 64 * 1024 * 1024;

/** A participant whose connection breaks may have to mask its update again. */
const MAX_TIMES = 8;

/** The encrypted secret shares that the participants of one secure sum send with their masked updates. */
export class SealedShares {
  readonly session: string;
  /** Shares whose update has not arrived yet. */
  readonly #announced = new Map<string, Announced>();
  readonly #times = new Map<string, number>();
  readonly #kept = new Map<string, Announced & { readonly work: SignedWork }>();
  readonly #buffer = new SpillBuffer(IN_MEMORY_BYTES);

  constructor(session: string) {
    this.session = session;
  }

  /** Stores an island's shares, unless it has sent too many. @throws HelioError HELIO-3002 if the disk is full */
  announce(island: string, { hash, commitments, sealed }: Shares): void {
    const times = (this.#times.get(island) ?? 0) + 1;
    if (times > MAX_TIMES) return;
    this.#times.set(island, times);
    this.#announced.set(island, {
      hash,
      commitments: fromBase64(commitments),
      sealed: sealed.map((text) => this.#buffer.put(Buffer.from(text, 'latin1'))),
    });
  }

  /** Links an arrived update to its shares. @returns false if the shares were for another update */
  keep(island: string, work: SignedWork): boolean {
    const announced = this.#announced.get(island);
    if (announced?.hash !== work.hash) return false;
    this.#kept.set(island, { ...announced, work });
    return true;
  }

  workOf(island: string): SignedWork {
    return this.#kept.get(island)!.work;
  }

  commitmentsOf(island: string): Uint8Array {
    return this.#kept.get(island)!.commitments;
  }

  sealedFor(member: number, island: string): string {
    return Buffer.from(this.#kept.get(island)!.sealed[member]!()).toString('latin1');
  }

  clear(): void {
    this.#buffer.clear();
  }
}
