import { type Problem, problemOf } from './problem.ts';
import type { PlanIsland, PlanJob, Planned, PlanResult } from './types.ts';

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
/** The price bracket is narrowed until it holds at most this many (island, step) slots, which the caller sorts. */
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
    // Widen the price range by half a histogram bucket on each side, to allow for rounding.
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

const MAX_ITERATIONS = 60;
/** The search stops once a selection exceeds the token target by at most this fraction. */
const TOLERANCE = 1e-3;

/** The islands selected at a token price, and the tokens that they would train. */
interface Choice {
  readonly members: Int32Array;
  readonly tokens: number;
}

/** Per-island buffers, reused in each iteration. */
interface Scratch {
  readonly gain: Float64Array;
  readonly made: Float64Array;
  readonly ranked: Float64Array;
  readonly minCost: Float64Array | undefined;
}

/**
 * Fast scheduler, by Lagrangian relaxation of the token target. At a token price λ, each island takes its slots cheaper
 * than λ, and the islands with the largest gain participate. λ is searched until the target is met. Exact without
 * participation limits (a fractional knapsack), approximate with them.
 */
export function planGreedy(islands: readonly PlanIsland[], job: PlanJob): PlanResult {
  const found = problemOf(islands, job);
  if (found.kind !== 'problem') return found;
  const { problem } = found;
  const limited = job.minIslands !== undefined || job.maxIslands !== undefined || job.minTokensEach !== undefined;
  if (!limited) return fill(problem, Int32Array.from(islands.keys()));
  return fill(problem, cheapestChoice(problem).members);
}

/** The cheapest selection found that meets the token target. */
function cheapestChoice(problem: Problem): Choice {
  const wanted = problem.job.tokens;
  const values = (): Float64Array => new Float64Array(problem.islands.length);
  const scratch: Scratch = { minCost: minTokensCost(problem), gain: values(), made: values(), ranked: values() };
  const low = problem.cheapest - 1e-12;
  const high = problem.dearest + 1e-12;
  // For very large λ the islands with the most capacity are selected, which meets the target.
  let floor = { lambda: low, tokens: 0 };
  let ceiling = high;
  let chosen = choose(problem, scratch, ceiling);
  for (let k = 0; k < 10 && chosen.tokens < wanted; k++) {
    floor = { lambda: ceiling, tokens: chosen.tokens };
    ceiling *= 4;
    chosen = choose(problem, scratch, ceiling);
  }
  if (chosen.tokens < wanted) {
    ceiling = high * 1e12;
    chosen = choose(problem, scratch, ceiling);
  }
  for (let k = 0; k < MAX_ITERATIONS; k++) {
    if (chosen.tokens <= wanted * (1 + TOLERANCE) || ceiling - floor.lambda < 1e-7 * Math.abs(ceiling)) break;
    // Search the price threshold by interpolation and bisection in turn, as tokens are a step function of it.
    const share = k % 2 === 0 ? (wanted * (1 + TOLERANCE / 2) - floor.tokens) / (chosen.tokens - floor.tokens) : 0.5;
    const lambda = floor.lambda + (ceiling - floor.lambda) * Math.min(0.99, Math.max(0.01, share));
    const trial = choose(problem, scratch, lambda);
    if (trial.tokens >= wanted) [ceiling, chosen] = [lambda, trial];
    else floor = { lambda, tokens: trial.tokens };
  }
  return chosen;
}

/** The usable slots of island i, by ascending price. */
function slotsByPrice({ steps, capWh, pricePerToken }: Problem, i: number): Int32Array {
  const slots = new Int32Array(steps);
  let count = 0;
  for (let slot = i * steps; slot < (i + 1) * steps; slot++) {
    if (capWh[slot] === 0) continue;
    let at = count++;
    for (; at > 0 && pricePerToken[slots[at - 1]!]! > pricePerToken[slot]!; at--) slots[at] = slots[at - 1]!;
    slots[at] = slot;
  }
  return slots.subarray(0, count);
}

/** Each island's cost of training `minTokensEach` (or its capacity, if lower). Undefined if there is no minimum. */
function minTokensCost(problem: Problem): Float64Array | undefined {
  const { islands, job, capWh, pricePerToken } = problem;
  if (job.minTokensEach === 0) return undefined;
  return Float64Array.from(islands, ({ tokensPerWh }, i) => {
    let [left, price] = [job.minTokensEach, 0];
    for (const slot of slotsByPrice(problem, i)) {
      const made = Math.min(left, capWh[slot]! * tokensPerWh);
      price += made * pricePerToken[slot]!;
      left -= made;
      if (left <= 0) break;
    }
    return price;
  });
}

function choose(problem: Problem, scratch: Scratch, lambda: number): Choice {
  const { minCost } = scratch;
  const { islands, steps, job, capWh, pricePerToken, reachTokens } = problem;
  const able = new Int32Array(islands.length);
  const { gain, made } = scratch;
  let count = 0;
  let gaining = 0;
  for (let i = 0; i < islands.length; i++) {
    if (reachTokens[i] === 0 || reachTokens[i]! < job.minTokensEach) continue;
    let wh = 0;
    let spent = 0;
    for (let slot = i * steps; slot < (i + 1) * steps; slot++) {
      if (pricePerToken[slot]! > lambda) continue;
      wh += capWh[slot]!;
      spent += capWh[slot]! * pricePerToken[slot]!;
    }
    const { tokensPerWh } = islands[i]!;
    const enough = minCost === undefined || wh * tokensPerWh >= job.minTokensEach;
    const tokens = enough ? wh * tokensPerWh : job.minTokensEach;
    made[count] = tokens;
    gain[count] = lambda * tokens - (enough ? spent * tokensPerWh : minCost[i]!);
    if (gain[count]! > 0) gaining++;
    able[count++] = i;
  }
  const members = Math.min(count, job.maxIslands, Math.max(job.minIslands, gaining));
  if (members === 0) return { members: able.subarray(0, 0), tokens: 0 };
  const ranked = scratch.ranked.subarray(0, count);
  ranked.set(gain.subarray(0, count));
  const edge = kthLargest(ranked, members);
  let above = 0;
  for (let k = 0; k < count; k++) if (gain[k]! > edge) above++;
  // Break ties by island order.
  let ties = members - above;
  let tokens = 0;
  let at = 0;
  for (let k = 0; k < count; k++) {
    if (gain[k]! < edge || (gain[k] === edge && ties-- <= 0)) continue;
    able[at++] = able[k]!;
    tokens += made[k]!;
  }
  return { members: able.subarray(0, at), tokens };
}

/** The cheapest allocation: each island's minimum first, then the cheapest remaining slots up to the exact target. */
function fill(problem: Problem, members: Int32Array): Planned {
  const { islands, steps, job, capWh, pricePerToken, gaps } = problem;
  const usedWh = new Float64Array(islands.length * steps);
  let left = job.tokens;
  let total = 0;
  const take = (i: number, slot: number, maxTokens: number): number => {
    const { tokensPerWh } = islands[i]!;
    const wh = Math.min(capWh[slot]! - usedWh[slot]!, maxTokens / tokensPerWh);
    const made = wh * tokensPerWh;
    usedWh[slot]! += wh;
    total += made * pricePerToken[slot]!;
    left -= made;
    return made;
  };
  if (job.minTokensEach > 0)
    for (const i of members) {
      let missingTokens = job.minTokensEach;
      for (const slot of slotsByPrice(problem, i)) if (missingTokens > 0) missingTokens -= take(i, slot, missingTokens);
    }
  const open = openSlots(problem, members, usedWh);
  const { below, upTo } = marginalPriceBracket(open.price, open.tokens, left);
  const marginalSlots: number[] = [];
  for (let k = 0; k < open.slot.length; k++) {
    const slot = open.slot[k]!;
    if (open.price[k]! < below) take(open.island[k]!, slot, Number.POSITIVE_INFINITY);
    else if (open.price[k]! <= upTo) marginalSlots.push(k);
  }
  // At equal price, prefer the earlier step.
  marginalSlots.sort((a, b) => open.price[a]! - open.price[b]! || (open.slot[a]! % steps) - (open.slot[b]! % steps));
  for (const k of marginalSlots) if (left > 0) take(open.island[k]!, open.slot[k]!, left);
  const energyWh: Float64Array[] = [];
  for (let at = 0; at < usedWh.length; at += steps) energyWh.push(usedWh.subarray(at, at + steps));
  const takesPart = islands.map(() => false);
  for (const i of members) if (job.minIslands > 1 || energyWh[i]!.some((wh) => wh > 0)) takesPart[i] = true;
  return { kind: 'plan', energyWh, takesPart, tokens: job.tokens - left, total, gaps };
}

/** The members' slots with remaining capacity, with the price and tokens of each. */
function openSlots({ islands, steps, capWh, pricePerToken }: Problem, members: Int32Array, usedWh: Float64Array) {
  const maxSlots = members.length * steps;
  const slot = new Int32Array(maxSlots);
  const island = new Int32Array(maxSlots);
  const price = new Float64Array(maxSlots);
  const tokens = new Float64Array(maxSlots);
  let count = 0;
  for (const i of members) {
    const { tokensPerWh } = islands[i]!;
    for (let at = i * steps; at < (i + 1) * steps; at++) {
      const wh = capWh[at]! - usedWh[at]!;
      if (wh <= 0) continue;
      slot[count] = at;
      island[count] = i;
      price[count] = pricePerToken[at]!;
      tokens[count++] = wh * tokensPerWh;
    }
  }
  return {
    slot: slot.subarray(0, count),
    island: island.subarray(0, count),
    price: price.subarray(0, count),
    tokens: tokens.subarray(0, count),
  };
}
