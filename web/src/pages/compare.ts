import type { Curve } from '../../../src/api/schemas/history.ts';

/**
 * The x value at which the loss first reached `loss`, interpolated linearly between evaluations. Null if it never did
 * or x is unknown.
 */
export function xAtLoss(
  losses: Curve['validationLoss'],
  xValues: readonly (number | null)[],
  loss: number,
): number | null {
  let before: readonly [loss: number, x: number] | undefined;
  for (const [i, value] of losses.entries()) {
    const x = xValues[i];
    if (value === null || x === null || x === undefined) continue;
    if (value <= loss) {
      if (before === undefined) return x;
      const [higher, earlier] = before;
      return earlier + ((higher - loss) / (higher - value)) * (x - earlier);
    }
    before = [value, x];
  }
  return null;
}
