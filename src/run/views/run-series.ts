import { joinPoints, type Point, type ResolutionS, RUN_RESOLUTIONS } from '../../coordinator/store/downsample.ts';
import type { RunSource } from './run-source.ts';

/** The run's own series, whole, in a bounded number of rows: what every curve is drawn from. */

/** When its stretch of time begins, and what there is of it. */
export interface SeriesRow {
  readonly atS: number;
  readonly points: Readonly<Record<string, Point>>;
}

/**
 * As fine as it was kept, of a long run coarser; the oldest first.
 *
 * @param most rows of the answer, for equal stretches of the time in which it was hosted: a run that rested for a month is drawn like any other
 */
export async function runSeries(
  source: RunSource,
  names: readonly string[],
  most: number,
): Promise<readonly SeriesRow[]> {
  const { wallS } = source.now();
  const coarse = RUN_RESOLUTIONS.findLastIndex(({ resolutionS }) => (2 * wallS) / resolutionS >= most);
  let rows: SeriesRow[] = [];
  let untilS = Number.MAX_SAFE_INTEGER;
  // What is older than the finer ones are kept, or from before a long rest, is there in coarser ones.
  for (const { resolutionS } of RUN_RESOLUTIONS.slice(Math.max(0, coarse))) {
    const older = await rowsOf(source, [...new Set([...names, 'wallS'])], resolutionS, untilS);
    rows = [...older, ...rows];
    untilS = rows[0]?.atS ?? untilS;
  }
  return rows.length <= most ? rows : fewer(rows, wallS / most, most);
}

async function rowsOf(
  { history }: RunSource,
  names: readonly string[],
  resolutionS: ResolutionS,
  untilS: number,
): Promise<SeriesRow[]> {
  const rows = new Map<number, Record<string, Point>>();
  const found = await history.series({ names, islands: [''], fromS: 0, toS: untilS, resolutionS });
  for (const { name, atS, count, min, max, sum, last } of found) {
    if (atS + resolutionS > untilS) continue;
    const points = rows.get(atS) ?? {};
    points[name] = [count, min, max, sum, last];
    rows.set(atS, points);
  }
  return [...rows].sort(([a], [b]) => a - b).map(([atS, points]) => ({ atS, points }));
}

function fewer(rows: readonly SeriesRow[], eachS: number, most: number): readonly SeriesRow[] {
  const joined: SeriesRow[] = [];
  let stretch = -1;
  for (const [i, wallS] of sums(rows, 'wallS', 0).entries()) {
    const own = Math.min(most - 1, Math.floor(wallS / eachS));
    const { atS, points } = rows[i]!;
    if (own > stretch) joined.push({ atS, points });
    else joined.push({ atS, points: joinPoints(joined.pop()!.points, points) });
    stretch = Math.max(stretch, own);
  }
  return joined;
}

/** Values of a sum, which is what it was where a row says nothing of it; `missing` before the first. */
export function sums<T>(rows: readonly SeriesRow[], name: string, missing: T): (number | T)[] {
  let last: number | T = missing;
  return rows.map(({ points }) => {
    last = points[name]?.[4] ?? last;
    return last;
  });
}

/** What a sum grew by in each row. */
export function growth(rows: readonly SeriesRow[], name: string): number[] {
  const values = sums(rows, name, 0);
  return values.map((value, i) => value - (values[i - 1] ?? 0));
}
