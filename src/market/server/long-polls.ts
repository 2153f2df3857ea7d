import { HelioError } from '../../util/errors.ts';
import { fundsOf } from '../core/ledger/accounts.ts';
import type { MarketChange, Offer, Order } from '../core/model/state.ts';

/** Limit on participants that wait for changes. Long polling works through any proxy and doubles as a heartbeat. */
const MAX_WATCHERS = 12_000;
const MAX_WATCHERS_PER_ADDRESS = 200;

interface Watcher {
  readonly address: string;
  readonly resolve: () => void;
}

export class Watchers {
  readonly #epoch: string;
  readonly #versions = new Map<string, number>();
  readonly #waiting = new Map<string, Set<Watcher>>();
  readonly #ofAddress = new Map<string, number>();
  #count = 0;

  /** @param epoch distinguishes this process's versions from those of earlier processes */
  constructor(epoch: string) {
    this.#epoch = epoch;
  }

  versionOf(key: string): string {
    return `${this.#epoch}.${this.#versions.get(key) ?? 0}`;
  }

  /** Resolves when the version differs from `known`, or after `forMs`. Throws HELIO-7005 if too many wait. */
  async wait(key: string, known: string, address: string, forMs: number): Promise<void> {
    if (known !== this.versionOf(key)) return;
    const ofAddress = this.#ofAddress.get(address) ?? 0;
    if (this.#count >= MAX_WATCHERS || ofAddress >= MAX_WATCHERS_PER_ADDRESS)
      throw new HelioError(
        'HELIO-7005',
        'The market has too many open long polls.',
        'Send the request without `after`.',
      );
    this.#count++;
    this.#ofAddress.set(address, ofAddress + 1);
    const { promise, resolve } = Promise.withResolvers<void>();
    const watcher = { address, resolve };
    const timer = setTimeout(resolve, forMs);
    const own = this.#waiting.get(key) ?? new Set();
    this.#waiting.set(key, own.add(watcher));
    await promise;
    clearTimeout(timer);
    own.delete(watcher);
    if (own.size === 0) this.#waiting.delete(key);
    this.#count--;
    const left = this.#ofAddress.get(address)! - 1;
    if (left === 0) this.#ofAddress.delete(address);
    else this.#ofAddress.set(address, left);
  }

  /** Wakes the participants that the changed rows involve. */
  changed(changes: readonly MarketChange[]): void {
    this.wake(new Set(changes.flatMap(concernedBy)));
  }

  wake(keys: Iterable<string>): void {
    for (const key of keys) {
      this.#versions.set(key, (this.#versions.get(key) ?? 0) + 1);
      for (const { resolve } of this.#waiting.get(key) ?? []) resolve();
    }
  }

  close(): void {
    for (const own of this.#waiting.values()) for (const { resolve } of own) resolve();
  }
}

function concernedBy({ table, id, row }: MarketChange): readonly string[] {
  if (table === 'accounts') return id.startsWith(fundsOf('')) ? [id.slice(fundsOf('').length)] : [];
  if (table === 'heldOffers') return [id];
  if (table === 'transfers' || row === undefined) return [];
  const { tenant, provider, asked } = row as Partial<Order & Offer>;
  return [tenant, provider, ...(asked ?? [])].filter((key) => key !== undefined);
}
