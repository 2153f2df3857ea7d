/**
 * Jain's fairness index (Jain, Chiu, Hawe 1984) of used ÷ available energy: 1 if all owners contribute the same share,
 * 1/n if only one contributes. Owners without available energy are ignored; NaN if none remain.
 */
export function participationBalance(
  owners: readonly { readonly usedWh: number; readonly availableWh: number }[],
): number {
  let count = 0;
  let sum = 0;
  let squares = 0;
  for (const { usedWh, availableWh } of owners) {
    if (!(availableWh > 0)) continue;
    const share = usedWh / availableWh;
    count++;
    sum += share;
    squares += share * share;
  }
  return squares > 0 ? (sum * sum) / (count * squares) : Number.NaN;
}
