/** The k-th largest value (k ≥ 1) by quickselect, in linear average time. Reorders `values`. */
export function kthLargest(values: Float64Array, k: number): number {
  let from = 0;
  let to = values.length - 1;
  const at = k - 1;
  while (from < to) {
    const pivot = values[(from + to) >> 1]!;
    let left = from;
    let right = to;
    while (left <= right) {
      while (values[left]! > pivot) left++;
      while (values[right]! < pivot) right--;
      if (left > right) break;
      const swapped = values[left]!;
      values[left++] = values[right]!;
      values[right--] = swapped;
    }
    if (at <= right) to = right;
    else if (at >= left) from = left;
    else break;
  }
  return values[at]!;
}

const BUCKETS = 4096;
/** Refinement stops at this many slots, which the caller sorts. */
const FEW = 256;
const ROUNDS = 4;

/**
 * Brackets the marginal price at which the cheapest slots add up to `wanted`. Slots below `below` are not enough; slots
 * up to `upTo` are enough, or are all slots. Uses price histograms, in linear time.
 *
 * @param price per slot; same length as `amount`, whose values are non-negative
 */
export function marginalPriceBracket(
  price: Float64Array,
  amount: Float64Array,
  wanted: number,
): { readonly below: number; readonly upTo: number } {
  let below = Number.POSITIVE_INFINITY;
  let upTo = Number.NEGATIVE_INFINITY;
  for (let k = 0; k < price.length; k++) {
    if (price[k]! < below) below = price[k]!;
    if (price[k]! > upTo) upTo = price[k]!;
  }
  let bought = 0;
  const sums = new Float64Array(BUCKETS);
  for (let round = 0, inside = price.length; round < ROUNDS && inside > FEW && upTo > below; round++) {
    const width = (upTo - below) / BUCKETS;
    if (!(below + width > below)) break;
    sums.fill(0);
    for (let k = 0; k < price.length; k++) {
      const its = price[k]!;
      if (its >= below && its <= upTo) sums[Math.min(BUCKETS - 1, Math.floor((its - below) / width))]! += amount[k]!;
    }
    let bucket = 0;
    while (bucket < BUCKETS - 1 && bought + sums[bucket]! < wanted) bought += sums[bucket++]!;
    // Widen by half a bucket on each side to allow for rounding.
    upTo = Math.min(upTo, below + (bucket + 1.5) * width);
    below = Math.max(below, below + (bucket - 0.5) * width);
    bought = 0;
    inside = 0;
    for (let k = 0; k < price.length; k++)
      if (price[k]! < below) bought += amount[k]!;
      else if (price[k]! <= upTo) inside++;
  }
  return { below, upTo };
}
