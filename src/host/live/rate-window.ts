/** Sliding-window rate of a counter, measured from a sample that is between half a window and a full window old. */
export interface RateWindow {
  readonly from: Mark;
  readonly next: Mark;
}
interface Mark {
  readonly atS: number;
  readonly value: number;
}

/** Adds a sample. The window resets if the counter or the clock goes backward. */
export function addRateSample(before: RateWindow | null, atS: number, value: number, windowS: number): RateWindow {
  const mark = { atS, value };
  if (before === null || value < before.next.value || atS < before.next.atS) return { from: mark, next: mark };
  return atS - before.next.atS < windowS / 2 ? before : { from: before.next, next: mark };
}

/** The rate per second, or null until time has passed. */
export const ratePerS = ({ from }: RateWindow, atS: number, value: number): number | null =>
  atS > from.atS ? (value - from.value) / (atS - from.atS) : null;
