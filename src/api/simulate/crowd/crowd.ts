import { localTime } from '../../../energy/policy/local-time.ts';
import { HOUR_MS } from '../../../energy/series.ts';
import { YEAR_HOURS } from '../../../energy/simulate/fleet.ts';
import { uniform } from '../core/random.ts';
import type { Timeline } from '../core/timeline.ts';
import type { SimulatedSite } from '../homes/homes-file.ts';
import type { IslandOutcome, SimulatedIsland } from '../world/description.ts';
import type { IslandDriver } from '../world/island-driver.ts';
import { CrowdHome } from './crowd-home.ts';
import { HomeYear } from './home-year.ts';

/** Random stream that selects the next home. */
const SELECTION_STREAM = 23;
/** Limit on random picks per home needed for a round, because at night no home may be able to train. */
const MAX_TRIES = 200;

export type HomeIsland = SimulatedIsland & { readonly home: SimulatedSite };

export interface CrowdParts {
  readonly islands: readonly HomeIsland[];
  readonly timeline: Timeline;
  /** Number of homes to keep ready for a round, if enough have power. */
  readonly wanted: number;
  readonly seed: number;
  /** Creates the island of a home. */
  open(described: HomeIsland, home: CrowdHome, handsIn: () => void): IslandDriver;
}

interface Member {
  readonly home: CrowdHome;
  readonly island: IslandDriver;
  isDone: boolean;
}

/**
 * A large population of homes, of which the run samples a few per round. The coordinator samples uniformly from the
 * ready islands, so keeping only a random subset of the eligible homes awake gives the same distribution. Only that
 * subset is simulated individually.
 */
export class Crowd {
  readonly #parts: CrowdParts;
  readonly #startMs: number;
  readonly #years: readonly HomeYear[];
  readonly #members = new Map<number, Member>();
  readonly #awake = new Map<number, Member>();
  #draws = 0;

  constructor(parts: CrowdParts) {
    this.#parts = parts;
    this.#startMs = parts.timeline.dateMs;
    const bySite = new Map<SimulatedSite, HomeYear>();
    const wallClock = wallClocks(this.#startMs);
    this.#years = parts.islands.map(({ home }) => {
      const year = bySite.get(home) ?? new HomeYear(home, this.#startMs, wallClock);
      bySite.set(home, year);
      return year;
    });
  }

  /** Some homes join immediately, so that even at night the coordinator knows that islands will return. */
  start(): void {
    this.#wakeMore(() => true);
    this.#pollHourly();
  }

  #pollHourly(): void {
    const { timeline } = this.#parts;
    timeline.at(timeline.nowMs + HOUR_MS, () => {
      const hour = Math.floor(timeline.nowMs / HOUR_MS);
      for (const [index, member] of this.#awake) this.#poll(index, member);
      this.#wakeMore(({ allowedW }) => allowedW[hour % allowedW.length]! > 0);
      this.#pollHourly();
    });
  }

  #poll(index: number, { island, home, isDone }: Member): void {
    island.heedHome();
    const isIdle = !island.isTraining;
    if (!isDone && !(isIdle && home.rest !== null)) return;
    home.isAsked = false;
    island.heedHome();
    this.#awake.delete(index);
  }

  #wakeMore(mayTrain: (year: HomeYear) => boolean): void {
    const { islands, wanted, seed } = this.#parts;
    let missing = wanted;
    for (const { island } of this.#awake.values()) if (!island.isTraining) missing--;
    for (let tries = MAX_TRIES * missing; missing > 0 && tries > 0; tries--) {
      const index = Math.floor(uniform(seed, SELECTION_STREAM, this.#draws++) * islands.length);
      if (this.#awake.has(index) || !mayTrain(this.#years[index]!)) continue;
      this.#wake(index);
      missing--;
    }
  }

  #wake(index: number): void {
    const known = this.#members.get(index);
    const member = known ?? this.#open(index);
    member.isDone = false;
    member.home.isAsked = true;
    this.#awake.set(index, member);
    if (known === undefined) member.island.start(index);
    member.island.heedHome();
  }

  #open(index: number): Member {
    const home = new CrowdHome(this.#years[index]!, this.#startMs);
    const handsIn = (): void => {
      member.isDone = true;
      this.#poll(index, member);
    };
    const island = this.#parts.open(this.#parts.islands[index]!, home, handsIn);
    const member: Member = { home, island, isDone: false };
    this.#members.set(index, member);
    return member;
  }

  /** One outcome per home; homes that were never selected get an empty one. */
  outcomes(outcomeOf: (island: IslandDriver) => IslandOutcome): readonly IslandOutcome[] {
    return this.#parts.islands.map(({ name }, index) => {
      const member = this.#members.get(index);
      return member === undefined ? emptyOutcome(name) : { ...outcomeOf(member.island), idle: undefined };
    });
  }
}

/** Caches a year of local hours per time zone, because time zone conversion is slow. */
function wallClocks(startMs: number): (timeZone: string) => Float64Array {
  const known = new Map<string, Float64Array>();
  return (timeZone) => {
    const clock =
      known.get(timeZone) ??
      new Float64Array(YEAR_HOURS).map((_, hour) => localTime(startMs + (hour + 0.5) * HOUR_MS, timeZone).minute / 60);
    known.set(timeZone, clock);
    return clock;
  };
}

const emptyOutcome = (name: string): IslandOutcome => ({
  name,
  steps: 0,
  beganMs: 0,
  computedMs: 0,
  computingShare: 0,
  failures: 0,
  upBytes: 0,
  downBytes: 0,
  mergedTokens: 0,
  energy: null,
});
