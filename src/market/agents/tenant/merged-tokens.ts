import type { SignedReceipt } from '../../../coordinator/store/receipts.ts';
import type { Receipt } from '../../../protocol/receipts.ts';

/** A tenant's count of merged tokens per island. It uses the same rules as the market's `work` command. */
export class MergedTokens {
  /** By island key and fragment. */
  readonly #counted = new Map<string, Map<number, { readonly merged: number; readonly tokens: number }>>();

  /** Adds receipts. Duplicates are ignored. */
  take(receipts: readonly Receipt[]): void {
    for (const { key, fragment, merged, tokens } of receipts.toSorted((a, b) => a.merged - b.merged)) {
      const fragments = this.#counted.get(key) ?? new Map();
      this.#counted.set(key, fragments);
      const known = fragments.get(fragment);
      if (known === undefined || merged > known.merged)
        fragments.set(fragment, { merged, tokens: (known?.tokens ?? 0) + tokens });
    }
  }

  /**
   * Total tokens of these islands. Each fragment's receipts cover the same tokens, so an island counts their maximum.
   */
  of(keys: readonly string[]): number {
    return keys.reduce((sum, key) => {
      const fragments = [...(this.#counted.get(key)?.values() ?? [])];
      return sum + fragments.reduce((most, { tokens }) => Math.max(most, tokens), 0);
    }, 0);
  }
}

/**
 * The newest receipts that cover `tokens` tokens of each fragment, oldest first: the market ignores a receipt that is
 * older than one it has.
 */
export function newestReceipts(
  all: readonly SignedReceipt[],
  keys: readonly string[],
  tokens: number,
): SignedReceipt[] {
  const own = all.filter(({ receipt }) => keys.includes(receipt.key));
  const parts = Map.groupBy(own, ({ receipt }) => `${receipt.key} ${receipt.fragment}`);
  const newest = [...parts.values()].flatMap((part) => {
    let sum = 0;
    return part
      .toSorted((a, b) => b.receipt.merged - a.receipt.merged)
      .filter(({ receipt }) => {
        const isMissing = sum < tokens;
        sum += receipt.tokens;
        return isMissing;
      });
  });
  return newest
    .map(({ receipt, signature }) => ({ receipt, signature }))
    .sort((a, b) => a.receipt.merged - b.receipt.merged);
}
