import { devicesOf, fitsOn, type IslandGroup, islandsIn, POWER_OVERHEAD, type Question, speedOf } from './plan.ts';

/** Every island count up to this is tried. Larger counts are sampled, with half this many per doubling. */
const EACH_UP_TO = 64;

const MAX_THRESHOLDS = 4;

/**
 * Candidate subsets of the islands, including the full set. For each count, takes the fastest islands, or the cheapest
 * or cleanest. Repeats this without the lowest-bandwidth groups, which would be stragglers.
 */
export function islandSubsets(question: Question): readonly (readonly IslandGroup[])[] {
  const { model, groups, goal } = question;
  const fitting = groups.filter((group) => fitsOn(model, group));
  const able = fitting.length === 0 ? groups : fitting;
  const bandwidths = [...new Set(able.map(bandwidthOf))].toSorted((a, b) => a - b);
  const reached = able.filter(({ isReached }) => isReached);
  const every = Math.ceil(bandwidths.length / MAX_THRESHOLDS);
  const fleets = [
    ...bandwidths
      .filter((_, i) => i % every === 0)
      .map((minBitsPerS) => able.filter((group) => bandwidthOf(group) >= minBitsPerS)),
    // Directly reachable islands can use butterfly all-reduce.
    ...(reached.length > 0 && reached.length < able.length ? [reached] : []),
  ];
  const daily = (group: IslandGroup): number => -speedOf(model, group) * group.hoursPerDay;
  const orders = goal === 'time' ? [daily] : [daily, (group: IslandGroup) => perToken(question, group)];
  return fleets.flatMap((fleet) =>
    // With only one group of identical islands, trying a second ordering of the groups would change nothing.
    (fleet.length === 1 ? [daily] : orders).flatMap((order) =>
      prefixesOf(fleet.toSorted((a, b) => order(a) - order(b))),
    ),
  );
}

const bandwidthOf = ({ link }: IslandGroup): number => Math.min(link.upBitsPerS, link.downBitsPerS);

/** All prefixes of `ordered`, largest first so that the search can prune early. */
function prefixesOf(ordered: readonly IslandGroup[]): readonly (readonly IslandGroup[])[] {
  const parts: (readonly IslandGroup[])[] = [];
  for (let total = islandsIn(ordered); total >= 1; total = nextBelow(total)) {
    let left = total;
    parts.push(
      ordered.flatMap((group) => {
        const count = Math.min(left, group.count);
        left -= count;
        return count === 0 ? [] : [{ ...group, count }];
      }),
    );
  }
  return parts;
}

/** The next smaller count on a fixed grid, so that a larger fleet includes all candidates of a smaller one. */
function nextBelow(total: number): number {
  const step = Math.max(1, (2 * 2 ** Math.floor(Math.log2(total - 1))) / EACH_UP_TO);
  return step * (Math.ceil(total / step) - 1);
}

/** Relative cost or emissions per token at full goodput. */
function perToken({ model, goal }: Question, group: IslandGroup): number {
  const { device, gCO2ePerKWh, pricePerKWh } = group;
  const kWhPerHour = (device.watts * POWER_OVERHEAD) / 1_000;
  const perHour = goal === 'carbon' ? kWhPerHour * gCO2ePerKWh : device.rentPerHour + kWhPerHour * pricePerKWh;
  return (perHour * devicesOf(model, group)) / speedOf(model, group);
}
