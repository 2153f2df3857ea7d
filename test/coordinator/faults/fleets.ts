import { type Random, seededRandom } from '../../../src/util/random.ts';
import { type Distribution, type Example, examplesOf, type RATES } from './network.ts';
import { COMMON, type RunFile } from './run-files.ts';

/** Seeded random fleets of unequal, sound islands, and the kinds of faulty island that may join them. */

export interface Fault {
  /** Factors on its learning rate, and on the update that it uploads. */
  readonly rate?: number;
  readonly upload?: number;
  /** Replaces its validation loss. `last` is the one that it has reported before, or else the run's latest. */
  readonly reports?: (loss: number, last: number) => number;
  readonly evaluates?: false;
  readonly isNotFinite?: true;
  readonly hangs?: true;
  /** It has wrong labels in its training data, or in its validation data too. */
  readonly mislabels?: 'training' | 'all';
}

export interface Volunteer {
  readonly name: string;
  readonly stepsPerS: number;
  readonly isThere: (second: number) => boolean;
  readonly data: readonly Example[];
  /** Absent if it does not validate. */
  readonly heldOut?: readonly Example[] | undefined;
  readonly optimizer?: keyof typeof RATES;
  /** Factors on the optimizer's usual learning rate, and on the training loss that it reports; null: it reports none. */
  readonly rate?: number;
  readonly lossScale?: number | null;
  readonly isBfloat16?: boolean;
  readonly fault?: Fault | undefined;
  /** The seconds at which the fault begins and ends. */
  readonly faultyS?: readonly [number, number];
  /** After a refusal or a failure, it returns with a new name and key. */
  readonly renames?: boolean;
  /** The seconds until it does so (default: 15), and the longest time for which it keeps a name. */
  readonly downS?: number;
  readonly upS?: number;
  readonly invitation?: { readonly id: string; readonly uses: number };
}

export interface Fleet {
  readonly seed: number;
  readonly file: RunFile;
  readonly volunteers: readonly Volunteer[];
  /** The host's validation data, if it has any. */
  readonly heldOut?: readonly Example[] | undefined;
  /** Examples from the distributions of all sound islands, which no island sees. */
  readonly test: readonly Example[];
}

export const FAULTS = {
  'a learning rate that is far too high': { rate: 1_000 },
  'a learning rate that is too high': { rate: 100 },
  'corrupt uploads': { upload: 1e4 },
  'reversed updates': { upload: -3 },
  'empty updates': { upload: 1e-9 },
  'a loss that is not finite': { isNotFinite: true },
  'a broken device': { isNotFinite: true, reports: () => 1e300 },
  'a mean in place of a sum': { reports: (loss) => loss / 500 },
  'an inflated validation': { reports: (loss) => 100 * loss },
  'invented validations': { reports: (_, last) => 0.9 * last },
  'wrong training labels': { mislabels: 'training' },
  'wrong training and validation labels': { mislabels: 'all' },
  'a high rate and no validation': { rate: 1_000, evaluates: false },
  'a high rate and plausible validations': { rate: 1_000, reports: (_, last) => 0.99 * last },
  'a hung process': { hangs: true },
} as const satisfies Record<string, Fault>;

const pickerOf =
  (random: Random) =>
  <T>(all: readonly T[]): T =>
    all[random.integer(all.length)]!;

const CLASS_SETS = [COMMON.classes, COMMON.classes, [0, 1, 2], [1, 2, 3], [0, 1], [2, 3], [3]];

/** The first island is there from the start. It stays, or a later one takes over; the last one always returns. */
function hoursOf(random: Random, index: number, count: number, nightS: number | undefined): Volunteer['isThere'] {
  const fromS = index === 0 || random.uniform() < 0.5 ? 0 : 5 + random.integer(50);
  const untilS = index === count - 1 || random.uniform() < 0.6 ? Infinity : fromS + 12 + random.integer(40);
  const dawnS = index * random.integer(8);
  const isDay = (second: number): boolean => nightS === undefined || (second + dawnS) % (3 * nightS) < 2 * nightS;
  return (second) => second >= fromS && second < untilS && isDay(second);
}

/**
 * Two to five islands, none of them faulty. Only own loops differ in optimizer, learning rate and loss scale, because the
 * run file sets those for built-in models. Sites, and half of the private own loops, have data of their own.
 */
export function soundFleet(seed: number): Fleet {
  const random = seededRandom(seed, 1);
  const pick = pickerOf(random);
  const kind = pick(['public', 'private', 'private', 'federated', 'federated'] as const);
  // The product refuses a public run of own loops.
  const isOwnLoop = kind !== 'public' && pick([false, true, true]);
  const hasOwnData = kind === 'federated' || (isOwnLoop && kind === 'private' && pick([false, true]));
  const count = pick([2, 2, 3, 3, 4, 5]);
  const validators = pick(['all', 'all', 'all', 'one', 'one', 'none'] as const);
  const [validator, nightS] = [random.integer(count), pick([undefined, undefined, 15, 30])];
  const distributions = Array.from({ length: count }, (): Distribution => {
    const own = { classes: pick(CLASS_SETS), noise: pick([0.2, 1, 1, 3]), shift: pick([0, 0, 1]) };
    return hasOwnData ? own : COMMON;
  });
  const shared = { data: examplesOf(COMMON, pick([300, 3_000]), random), heldOut: examplesOf(COMMON, 300, random) };
  const volunteers = distributions.map((distribution, index): Volunteer => {
    const size = pick([60, 300, 1_000, 3_000]);
    const own = (rows: number) => examplesOf(distribution, rows, random);
    const { data, heldOut } = hasOwnData ? { data: own(size), heldOut: own(Math.min(300, size / 5)) } : shared;
    const loop = {
      optimizer: pick(['adam', 'adam', 'momentum', 'sgd'] as const),
      rate: 10 ** (random.uniform() - 0.5),
      lossScale: pick([1, 1, 1, 1e-3, 1e3, null]),
    };
    return {
      ...{ name: `sound-${index}`, data, stepsPerS: pick([4, 10, 10, 20]), isBfloat16: pick([false, true]) },
      heldOut: validators === 'all' || (validators === 'one' && index === validator) ? heldOut : undefined,
      isThere: hoursOf(random, index, count, nightS),
      ...(isOwnLoop && loop),
    };
  });
  const islands = volunteers.filter(({ isThere }) => isThere(0)).length;
  return {
    ...{ seed, volunteers, file: { kind, isOwnLoop, islands, keys: { evaluation: { everyMerges: pick([1, 2, 4]) } } } },
    heldOut: isOwnLoop || hasOwnData ? undefined : shared.heldOut,
    test: distributions.flatMap((distribution) => examplesOf(distribution, 500, random)),
  };
}

/**
 * A sound fleet and one further island with the data of its first. That island comes first or later, and stays, visits
 * or works at intervals. It may return under new names. Without `fault` it is sound.
 */
export function fleetWith(seed: number, fault: Fault | undefined): Fleet {
  const fleet = soundFleet(seed);
  const random = seededRandom(seed, 2);
  const pick = pickerOf(random);
  const fromS = pick([0, 8, 20, 40]);
  const hours = pick([() => true, (second: number) => second < fromS + 25, (second: number) => second % 45 >= 25]);
  const { data, heldOut } = fleet.volunteers[0]!;
  const returns = pick([false, true]) && {
    renames: true,
    downS: pick([1, 3, 15]),
    upS: pick([Infinity, Infinity, 20]),
  };
  const isThere = (second: number): boolean => second >= fromS && hours(second);
  const faulty = { name: 'faulty', stepsPerS: 10, data, heldOut, fault, isThere, ...returns };
  return { ...fleet, volunteers: [...fleet.volunteers, faulty] };
}
