/** Downsamples metrics into time buckets of several resolutions. No I/O. */

/** The summary of one metric in one time bucket. */
export type Point = readonly [count: number, min: number, max: number, sum: number, last: number];
export type Points = Readonly<Record<string, Point>>;

/** @property island '' for the run as a whole */
export interface Bucket {
  readonly island: string;
  readonly resolutionS: ResolutionS;
  /** The start in Unix time, a multiple of the resolution. */
  readonly bucketS: number;
  readonly points: Points;
}

export type ResolutionS = 1 | 10 | 60 | 600;
export interface Resolution {
  readonly resolutionS: ResolutionS;
  readonly keptS: number;
}
/** Resolutions and retention for island metrics: 10 s for an hour, 1 min for a day, 10 min without a time limit. */
export const RESOLUTIONS: readonly Resolution[] = [
  { resolutionS: 10, keptS: 3_600 },
  { resolutionS: 60, keptS: 86_400 },
  { resolutionS: 600, keptS: Number.POSITIVE_INFINITY },
];
/** Run metrics take far fewer rows: 1 s for an hour, 10 s for ten hours, 1 min for a week, 10 min forever. */
export const RUN_RESOLUTIONS: readonly Resolution[] = [
  { resolutionS: 1, keptS: 3_600 },
  { resolutionS: 10, keptS: 36_000 },
  { resolutionS: 60, keptS: 7 * 86_400 },
  { resolutionS: 600, keptS: Number.POSITIVE_INFINITY },
];
/** Index of the finest level of {@link RUN_RESOLUTIONS} collected: 1 s for the whole run (''), 10 s for an island. */
const finestOf = (island: string): number => (island === '' ? 0 : 1);

/** Maximum buckets waiting to be stored. Beyond it, the oldest are dropped and counted. */
const MAX_CLOSED = 100_000;

/** If the clock is set back by more than this, a new bucket is started. */
const SET_BACK_S = 600;

export const bucketOf = (atS: number, resolutionS: number): number => Math.floor(atS / resolutionS) * resolutionS;

export const joinPoints = (a: Points, b: Points): Points => {
  const joined: Record<string, Point> = Object.assign(Object.create(null), a);
  for (const [name, [count, min, max, sum, last]] of Object.entries(b)) {
    const before = joined[name];
    joined[name] =
      before === undefined
        ? [count, min, max, sum, last]
        : [before[0] + count, Math.min(before[1], min), Math.max(before[2], max), before[3] + sum, last];
  }
  return joined;
};

interface Open {
  bucketS: number;
  points: Points;
}

/** Collects values in the finest buckets, and rolls each finished bucket up into the next resolution. */
export class Downsampler {
  /** The open buckets, by island and resolution level. */
  readonly #open = new Map<string, (Open | undefined)[]>();
  #closed: Bucket[] = [];
  #lost = 0;

  /** Restores the stored buckets that were not rolled up yet, so that coarse buckets are complete after a restart. */
  seed(stored: readonly Bucket[]): void {
    const known = new Set(stored.map(({ island, resolutionS, bucketS }) => `${resolutionS} ${bucketS} ${island}`));
    for (const bucket of stored.toSorted((a, b) => a.bucketS - b.bucketS)) {
      const level = RUN_RESOLUTIONS.findIndex(({ resolutionS }) => resolutionS === bucket.resolutionS) + 1;
      const coarser = RUN_RESOLUTIONS[level]?.resolutionS;
      if (coarser === undefined) continue;
      const bucketS = bucketOf(bucket.bucketS, coarser);
      if (!known.has(`${coarser} ${bucketS} ${bucket.island}`)) this.#add(bucket.island, level, bucketS, bucket.points);
    }
  }

  add(island: string, values: Readonly<Record<string, number | object>>, atS: number): void {
    const points: Record<string, Point> = {};
    for (const [name, value] of Object.entries(values))
      if (typeof value === 'number') points[name] = [1, value, value, value, value];
    this.addPoints(island, points, atS);
  }

  /** Adds metrics that already summarize several values, such as the losses of all islands. */
  addPoints(island: string, points: Points, atS: number): void {
    const level = finestOf(island);
    this.#add(island, level, bucketOf(atS, RUN_RESOLUTIONS[level]!.resolutionS), points);
  }

  tick(nowS: number): void {
    for (const [island, levels] of this.#open) {
      for (const [level, { resolutionS }] of RUN_RESOLUTIONS.entries()) {
        const open = levels[level];
        if (open === undefined) continue;
        if (open.bucketS + resolutionS <= nowS || open.bucketS > nowS + SET_BACK_S) this.#close(island, level);
      }
      if (levels.every((open) => open === undefined)) this.#open.delete(island);
    }
  }

  /** Closes the finest buckets before shutdown. The coarser ones are rebuilt from them. */
  closeFinest(): void {
    for (const [island, levels] of this.#open) {
      const level = finestOf(island);
      if (levels[level] !== undefined) this.#close(island, level);
    }
  }

  /** Removes and returns closed buckets, oldest first. */
  take(limit: number): readonly Bucket[] {
    return this.#closed.splice(0, limit);
  }

  get waiting(): number {
    return this.#closed.length;
  }

  /** @returns the number of buckets dropped since the last call */
  takeLost(): number {
    const lost = this.#lost;
    this.#lost = 0;
    return lost;
  }

  #add(island: string, level: number, bucketS: number, points: Points): void {
    const levels = this.#open.get(island) ?? [];
    this.#open.set(island, levels);
    const before = levels[level]?.bucketS ?? bucketS;
    // After a small backward step of the system clock, keep adding to the current time bucket.
    if (before < bucketS || before > bucketS + SET_BACK_S) this.#close(island, level);
    const open = levels[level];
    if (open === undefined) levels[level] = { bucketS, points };
    else open.points = joinPoints(open.points, points);
  }

  #close(island: string, level: number): void {
    const levels = this.#open.get(island)!;
    const { bucketS, points } = levels[level]!;
    levels[level] = undefined;
    this.#closed.push({ island, resolutionS: RUN_RESOLUTIONS[level]!.resolutionS, bucketS, points });
    if (this.#closed.length > MAX_CLOSED) {
      // Drops the oldest tenth at once, because each `splice` copies the rest of the array.
      this.#lost += this.#closed.splice(0, MAX_CLOSED / 10).length;
    }
    const coarser = RUN_RESOLUTIONS[level + 1];
    if (coarser !== undefined) this.#add(island, level + 1, bucketOf(bucketS, coarser.resolutionS), points);
  }
}
