import { HelioError } from '../../util/errors.ts';
import { fundsOf } from '../ledger/accounts.ts';
import type { MarketChange, Offer, Order } from '../state.ts';

/** Participants who wait for a change of what is theirs. A request that waits goes through every proxy, and shows that its sender lives. */
const MOST = 12_000;
const MOST_OF_ADDRESS = 200;

interface Watcher {
  readonly address: string;
  readonly resolve: () => void;
}

export class Watchers {
  readonly #life: string;
  readonly #versions = new Map<string, number>();
  readonly #waiting = new Map<string, Set<Watcher>>();
  readonly #ofAddress = new Map<string, number>();
  #count = 0;

  /** @param life tells the versions of this process from those of the one before */
  constructor(life: string) {
    this.#life = life;
  }

  versionOf(key: string): string {
    return `${this.#life}.${this.#versions.get(key) ?? 0}`;
  }

  /** Resolves when there is another version than the one that is known, or after a while. @throws HelioError HELIO-7005 when too many wait */
  async wait(key: string, known: string, address: string, forMs: number): Promise<void> {
    if (known !== this.versionOf(key)) return;
    const ofAddress = this.#ofAddress.get(address) ?? 0;
    if (this.#count >= MOST || ofAddress >= MOST_OF_ADDRESS)
      throw new HelioError('HELIO-7005', 'Too many wait for news of this market.', 'Ask without `after`.');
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

  /** Tells those whom the rows concern. */
  changed(changes: readonly MarketChange[]): void {
    const concerned = new Set(changes.flatMap(concernedBy));
    for (const key of concerned) {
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
  if (table === 'transfers' || row === undefined) return [];
  const { tenant, provider, asked } = row as Partial<Order & Offer>;
  return [tenant, provider, ...(asked ?? [])].filter((key) => key !== undefined);
}
