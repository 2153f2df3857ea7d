import { seededRandom } from '../../../src/util/random.ts';
import type { Fault, Volunteer } from './fleets.ts';
import { type Distribution, examplesOf } from './network.ts';
import { COMMON, type RunFile } from './run-files.ts';
import { type Outcome, type SimulationOptions, simulate } from './simulated-run.ts';

/** Builds the fleets of single scenarios. */

const [DATA, HELD_OUT] = [examplesOf(COMMON, 3_000, seededRandom(21)), examplesOf(COMMON, 600, seededRandom(22))];
const TEST = examplesOf(COMMON, 2_000, seededRandom(23));

export const sound = (name: string, change: Partial<Volunteer> = {}): Volunteer => ({
  ...{ name, stepsPerS: 10, isThere: () => true, data: DATA, heldOut: HELD_OUT },
  ...change,
});
export const faulty = (fault: Fault, change: Partial<Volunteer> = {}): Volunteer =>
  sound('faulty', { fault, ...change });

/** Training and validation data of a site's own. */
export function dataOf(seed: number, distribution: Partial<Distribution>, rows = 1_000) {
  const own = (count: number, part: number) =>
    examplesOf({ ...COMMON, ...distribution }, count, seededRandom(seed, part));
  return { data: own(rows, 1), heldOut: own(200, 2) };
}

export const between = (fromS: number, untilS = Infinity) => ({
  isThere: (second: number): boolean => second >= fromS && second < untilS,
});
export const [EVENING_S, MORNING_S] = [25, 70];
export const AT_NIGHT = between(EVENING_S, MORNING_S);
export const BY_DAY = { isThere: (second: number): boolean => !AT_NIGHT.isThere(second) };

export const PUBLIC = { kind: 'public', isOwnLoop: false } as const;
export const PRIVATE = { kind: 'private', isOwnLoop: false } as const;
export const OWN_LOOPS = { kind: 'private', isOwnLoop: true } as const;
export const FEDERATION = { kind: 'federated', isOwnLoop: false } as const;
export const FEDERATED_LOOPS = { kind: 'federated', isOwnLoop: true } as const;

/**
 * Plans the run for the islands that are there at its start, and validates every merge.
 * @param options `isHostAble: false` leaves the host without its validation data
 */
export function run(
  file: Omit<RunFile, 'islands'>,
  volunteers: readonly Volunteer[],
  { isHostAble = true, ...options }: SimulationOptions & { readonly isHostAble?: boolean } = {},
): Promise<Outcome> {
  const islands = Math.max(1, volunteers.filter(({ isThere }) => isThere(0)).length);
  const keys = { evaluation: { everyMerges: 1 }, ...file.keys };
  const hasData = !file.isOwnLoop && (file.kind !== 'federated' || file.keys?.data !== undefined);
  const heldOut = hasData && isHostAble ? HELD_OUT : undefined;
  return simulate({ seed: 1, file: { ...file, islands, keys }, volunteers, heldOut, test: TEST }, options);
}

export const recordsOf = <Kind extends string>({ records }: Pick<Outcome, 'records'>, kind: Kind) =>
  records.filter((record): record is Extract<Outcome['records'][number], { kind: Kind }> => record.kind === kind);

/** The islands whose updates have had a weight in merges from this second on. */
export const mergedIn = (outcome: Pick<Outcome, 'records'>, fromS = 0): readonly string[] => [
  ...new Set(
    recordsOf(outcome, 'merge').flatMap(({ contributions, second }) =>
      contributions.flatMap(({ island, weight }) => (weight > 0 && second >= fromS ? island : [])),
    ),
  ),
];
