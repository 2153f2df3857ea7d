/** Lower bounds on the jobs' emissions, for a scheduler with perfect foresight, no overheads and one island per job. */

import type { Rates } from './series.ts';

export interface Demand {
  readonly arrivalSteps: readonly number[];
  /** The steps that a job trains, and those from its arrival to its deadline. */
  readonly workSteps: number;
  readonly windowSteps: number;
}

const [ITERATIONS, FIRST_STEP_G_PER_KWH, DECAY] = [250, 6, 0.98];

/**
 * The sum of the rates of all trained steps, in g/kWh, that no schedule can undercut. The limit on machines is relaxed
 * by a rent for each zone and step (Lagrangian relaxation). Any rents give a valid bound, and subgradient ascent
 * tightens it.
 */
export function minRateSum({ zones }: Rates, demand: Demand, machinesPerZone = Number.POSITIVE_INFINITY): number {
  const { arrivalSteps, workSteps, windowSteps } = demand;
  const [first, last] = [arrivalSteps[0]!, arrivalSteps.at(-1)! + windowSteps];
  const rents = zones.map(() => new Float64Array(last));
  const [cost, cheapest, window] = [new Float64Array(last), new Uint8Array(last), new Float64Array(windowSteps)];
  let best = Number.NEGATIVE_INFINITY;
  for (let i = 0; i < ITERATIONS; i++) {
    cost.fill(Number.POSITIVE_INFINITY);
    for (const [zone, rates] of zones.entries())
      for (let step = first; step < last; step++) {
        const rented = rates[step]! + rents[zone]![step]!;
        if (rented >= cost[step]!) continue;
        cost[step] = rented;
        cheapest[step] = zone;
      }
    const used = new Uint16Array(last);
    let total = 0;
    for (const arrival of arrivalSteps) {
      window.set(cost.subarray(arrival, arrival + windowSteps));
      const limit = select(window, workSteps - 1);
      let ties = workSteps;
      for (let at = 0; at < workSteps; at++) if (window[at]! < limit) ties--;
      for (let step = arrival; step < arrival + windowSteps; step++)
        if (cost[step]! < limit || (cost[step] === limit && ties-- > 0)) {
          total += cost[step]!;
          used[step]!++;
        }
    }
    if (machinesPerZone === Number.POSITIVE_INFINITY) return total;
    const size = FIRST_STEP_G_PER_KWH * DECAY ** i;
    for (const [zone, rent] of rents.entries())
      for (let step = first; step < last; step++) {
        total -= machinesPerZone * rent[step]!;
        rent[step] = Math.max(0, rent[step]! + size * ((cheapest[step] === zone ? used[step]! : 0) - machinesPerZone));
      }
    best = Math.max(best, total);
  }
  return best;
}

/** Hoare's selection: moves the `k + 1` smallest values to the front. @returns the largest of them */
function select(values: Float64Array, k: number): number {
  for (let low = 0, high = values.length - 1; low < high;) {
    const pivot = values[k]!;
    let [i, j] = [low, high];
    while (i <= j) {
      while (values[i]! < pivot) i++;
      while (values[j]! > pivot) j--;
      if (i > j) break;
      const value = values[i]!;
      values[i++] = values[j]!;
      values[j--] = value;
    }
    if (j < k) low = i;
    if (k < i) high = j;
  }
  return values[k]!;
}
