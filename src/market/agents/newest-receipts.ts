import type { SignedReceipt } from '../../coordinator/store/receipts.ts';

/**
 * The newest receipts that cover `tokens` tokens of each fragment, oldest first: the market ignores a receipt that is
 * older than one it has.
 */
export function newestOf(all: readonly SignedReceipt[], keys: readonly string[], tokens: number): SignedReceipt[] {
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
