/** An island's share of the work, as every page writes it. */
export const shareText = (share: number): string => `${(100 * share).toFixed(share < 0.1 ? 1 : 0)} %`;

/** The shares of the amounts as texts that sum to exactly 100 %, by the largest remainder method. */
export function shareTexts(amounts: readonly number[]): string[] {
  const total = amounts.reduce((sum, each) => sum + each, 0);
  const exact = amounts.map((each) => (total === 0 ? 0 : (1_000 * each) / total));
  const missing = total === 0 ? 0 : exact.reduce((left, each) => left - Math.floor(each), 1_000);
  const raised = new Set([...exact.keys()].sort((a, b) => (exact[b]! % 1) - (exact[a]! % 1)).slice(0, missing));
  return exact.map((each, i) => `${((Math.floor(each) + Number(raised.has(i))) / 10).toFixed(1)} %`);
}
