import { seededRandom } from '../../src/util/random.ts';
import { type Fault, OpenWorld, openSettings, type Volunteer } from './open-world.ts';

/** The kinds of faulty volunteer, and random schedules under which one of them meets sound ones. */

export const STEPS = 1_200;

export const FAULTS = {
  'a learning rate that is far too high': { jitter: 250 },
  'corrupt uploads': { upload: 1e4 },
  'reversed updates': { upload: -3 },
  'empty updates': { upload: 1e-9 },
  'a loss that is not finite': { isNotFinite: true },
  'a broken device': { isNotFinite: true, reports: () => 1e300 },
  'a mean in place of a sum': { reports: (loss) => loss / 500 },
  'an inflated validation': { reports: (loss) => 100 * loss },
  'files of its own': { shift: 2 },
  'a high rate and no validation': { jitter: 250, evaluates: false },
  'a high rate and plausible validations': { jitter: 250, reports: (_, last) => 0.99 * last },
} as const satisfies Record<string, Fault>;

/** With the faults that need not lead to a suspension. */
export const ALL_FAULTS: Readonly<Record<string, Fault>> = {
  ...FAULTS,
  'noisy updates': { jitter: 25 },
  'invented validations': { reports: (_, last) => 0.9 * last },
  'a hung process': { hangs: true },
};

/** A federation whose sites have these lowest losses. The fourth is the faulty site's. */
export interface UnequalSites {
  readonly floors: readonly number[];
  /** How far each site's optimum lies from the common one. */
  readonly spread?: number;
  readonly keepsBest?: boolean;
}

export function unequalSites(seed: number): UnequalSites {
  const random = seededRandom(seed + 1_000_000);
  return { floors: Array.from({ length: 4 }, () => [0.1, 0.3, 1, 3][random.integer(4)]!) };
}

/**
 * Up to three sound islands of unequal speeds work by day, or always. The faulty one comes first or later, and stays
 * for the nights, for the dusks too, or always. It may return under a new name when it is refused, or at intervals.
 */
export function randomRun(seed: number, fault: Fault | undefined, variant?: UnequalSites): OpenWorld {
  const random = seededRandom(seed);
  const pick = <T>(all: readonly T[]): T => all[random.integer(all.length)]!;
  const data = variant ? 'federation' : (['leased', 'own loop', 'federation'] as const)[seed % 3]!;
  const siteOf = (i: number) =>
    variant && { site: { spread: variant.spread ?? 0, floor: variant.floors[i] ?? 1, gradient: 1 } };
  const periodS = 60 + random.integer(60);
  const isDay = (second: number): boolean => (second + periodS) % periodS < 0.6 * periodS;
  const [isFirst, hasNights] = [pick([false, false, true]), pick([false, true, true])];
  const volunteers = Array.from({ length: pick(data === 'federation' ? [2, 3] : [1, 2, 3]) }, (_, i): Volunteer => {
    const [lateS, earlyS] = [i * random.integer(10), random.integer(15)];
    const fromS = (isFirst ? 10 + random.integer(20) : 0) + i * random.integer(20);
    return {
      name: `honest-${i}`,
      ...siteOf(i),
      stepsPerS: pick(i === 0 ? [8, 10, 20] : [4, 10, 20]),
      isThere: (second) => second >= fromS && (!hasNights || (isDay(second - lateS) && isDay(second + earlyS))),
    };
  });
  const fromS = isFirst ? 0 : 8 + random.integer(2) * random.integer(100);
  const nights = (second: number): boolean => !isDay(second) && !isDay(second + 1);
  const dusks = (second: number): boolean => nights(second) || nights(second + 20);
  const hours = isFirst ? () => true : pick([nights, dusks, () => true]);
  const returns = { renames: pick([false, true]), downS: pick([1, 3, 15]) };
  const upS = pick([Infinity, Infinity, 7, 20]);
  const isThere = (second: number): boolean => second >= fromS && hours(second);
  const faulty = { name: 'faulty', stepsPerS: 10, fault, isThere, ...returns, ...(returns.renames && { upS }) };
  const own = data === 'federation' && { own: true };
  const evaluation = { everyMerges: pick([1, 2, 5]), parts: data === 'leased' ? 2 : 1, ...own };
  const settings = openSettings(data !== 'leased', STEPS, {
    evaluation,
    ...(variant?.keepsBest && { keepsBest: true }),
  });
  return new OpenWorld(
    settings,
    fault === undefined ? volunteers : [...volunteers, { ...faulty, ...siteOf(3) }],
    seed,
  ).run(1_200);
}

/**
 * Whether the run cannot tell this fault from an unusual site, and so only has to finish. Files of its own make a site
 * unusual by definition, and a first own loop that trains on them looks like one that overfits.
 */
export function mayPassAsUnusual({ settings, records }: OpenWorld, fault: Fault): boolean {
  if (settings.work !== undefined) return false;
  const names = records.flatMap((record) => (record.kind === 'island' ? record.island : []));
  return fault.shift !== undefined && (names[0] === 'faulty' || settings.evaluation.own === true);
}
