import { type Receipt, receiptText } from '../../exchange/protocol/receipts.ts';
import type { MergedUpdate } from '../core/state.ts';
import type { ReceiptBatch, SignedReceipt } from '../store/receipts.ts';
import type { ServerOptions } from './options.ts';
import type { Peer } from './peer.ts';

/** The interval between purges of old receipts; each scans the whole table. */
const PURGE_S = 86_400;

/** The signed metadata of an update that awaits its merge. */
export interface SignedUpdate {
  readonly key: string;
  readonly version: number;
  readonly round: number;
  readonly claimed: NonNullable<Receipt['claimed']>;
  readonly hash: string;
  readonly signature: string;
}

/** The merged updates, with their bounded counts. */
type Contributions = readonly Pick<MergedUpdate, 'island' | 'weight' | 'steps' | 'tokens'>[];
type PeerOf = (island: string) => Peer | undefined;

/** Signs, stores and sends a receipt for each merged update. At most one per island and fragment is pending. */
export class Receipts {
  readonly #options: Pick<ServerOptions, 'run' | 'sign' | 'store' | 'nowS'>;
  readonly #waiting: Map<string, SignedUpdate>[] = [];
  #last: Promise<void> = Promise.resolve();
  #purgedAtS = -Infinity;

  constructor(options: Pick<ServerOptions, 'run' | 'sign' | 'store' | 'nowS'>) {
    this.#options = options;
  }

  handedIn(fragment: number, island: string, what: SignedUpdate): void {
    this.#waiting[fragment] ??= new Map();
    this.#waiting[fragment].set(island, what);
  }

  hashOf(fragment: number, island: string): string | undefined {
    return this.#waiting[fragment]?.get(island)?.hash;
  }

  /** Resolves when the receipts of all merges so far are signed and stored. */
  settled(): Promise<void> {
    return this.#last;
  }

  /** The receipts of a merge. The caller commits them with it, so that no crash leaves merged work unpaid. */
  sign(fragment: number, version: number, contributions: Contributions): Promise<ReceiptBatch> {
    return this.#sign(this.#take(fragment, version, contributions));
  }

  #take(fragment: number, version: number, contributions: Contributions): readonly Receipt[] {
    const waiting = this.#waiting[fragment] ?? new Map<string, SignedUpdate>();
    // Late updates stay pending for a later merge.
    const merged = new Set(contributions.map(({ island }) => island));
    this.#waiting[fragment] = new Map([...waiting].filter(([island]) => !merged.has(island)));
    const { run, nowS } = this.#options;
    const sum = contributions.reduce((total, { weight }) => total + weight, 0);
    const atS = Math.floor(nowS());
    return contributions.flatMap(({ island, weight, steps, tokens }): Receipt[] => {
      const what = waiting.get(island);
      if (what === undefined || weight === 0) return [];
      const { signature: handedIn, ...rest } = what;
      return [{ run, island, fragment, merged: version, share: weight / sum, atS, handedIn, steps, tokens, ...rest }];
    });
  }

  /** Signs, stores and sends receipts in the background. Rejects if the store fails. */
  issue(receipts: readonly Receipt[], peerOf: PeerOf): Promise<void> {
    const work = this.#issue(receipts, peerOf);
    this.#last = Promise.all([this.#last, work]).then(
      () => {},
      () => {},
    );
    return work;
  }

  async #issue(receipts: readonly Receipt[], peerOf: PeerOf): Promise<void> {
    if (receipts.length === 0) return;
    const batch = await this.#sign(receipts);
    await this.#options.store.addReceipts(batch.signed, batch.purgeAtS);
    this.send(batch, peerOf);
  }

  async #sign(receipts: readonly Receipt[]): Promise<ReceiptBatch> {
    const { sign } = this.#options;
    if (receipts.length === 0) return { signed: [] };
    const { atS } = receipts[0]!;
    const signed = await Promise.all(
      receipts.map(
        async (receipt): Promise<SignedReceipt> => ({ receipt, signature: await sign(receiptText(receipt)) }),
      ),
    );
    // The absolute value covers a clock that was set back.
    const isPurging = Math.abs(atS - this.#purgedAtS) >= PURGE_S;
    if (isPurging) this.#purgedAtS = atS;
    return { signed, purgeAtS: isPurging ? atS : undefined };
  }

  send({ signed }: ReceiptBatch, peerOf: PeerOf): void {
    for (const { receipt, signature } of signed) {
      const peer = peerOf(receipt.island);
      if (peer?.capabilities.includes('receipts') === true) peer.channel.send({ kind: 'receipt', receipt, signature });
    }
  }
}
