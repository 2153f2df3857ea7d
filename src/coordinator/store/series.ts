import type { RunRecord } from '../events.ts';
import type { Row, Transaction } from './database.ts';
import {
  type Bucket,
  bucketOf,
  joinPoints,
  type Point,
  type Points,
  RESOLUTIONS,
  type ResolutionS,
  RUN_RESOLUTIONS,
} from './downsample.ts';
import { insertRows } from './rows.ts';

/** What happened in a run and what its islands counted, as a dashboard asks for it. Both are bounded: in age, in rows, and in each row's size. */

/** Kinds of records that are kept one by one; progress of islands goes into buckets of time. */
export type RecordKind = Exclude<RunRecord['kind'], 'progress'>;
const KINDS: Readonly<Record<RecordKind, true>> = {
  phase: true,
  island: true,
  merge: true,
  agreement: true,
  evaluation: true,
  'evaluation-given-up': true,
  'took-records': true,
  plan: true,
  doubted: true,
  'left-out': true,
  reach: true,
  link: true,
  'relay-link': true,
  downlink: true,
  checkpoint: true,
  sample: true,
  offence: true,
  energy: true,
  'energy-refused': true,
};
export const RECORD_KINDS = Object.keys(KINDS) as readonly RecordKind[];
/** The newest of each kind are kept, and this many characters of one. */
export const MOST_RECORDS = 20_000;
const MOST_CHARACTERS = 8_192;
/** Rows of one resolution, over all islands; the run's own are kept for ever. */
export const MOST_BUCKETS = 500_000;
/** Of one answer; the newest. */
const MOST_ANSWERED = 100_000;
/** Islands that the database looks for; of more all are read. */
const MOST_NAMED = 128;

export interface KeptRecord {
  /** Seconds since 1970. */
  readonly atS: number;
  readonly record: RunRecord;
}

export interface RecordQuery {
  readonly kinds: readonly RecordKind[];
  readonly fromS?: number;
  /** Not part of it. */
  readonly toS?: number;
  readonly most?: number;
}

export interface SeriesQuery {
  /** Metrics: of progress (`loss`, `tokens`, …), `sentBytes`, `receivedBytes`; of the run `validationLoss`, `runStep`, `contributions`, `agreement`, `correlation`, `outerStep`. */
  readonly names: readonly string[];
  /** Of all islands, and of the run as a whole, where none are named; the run as a whole is ''. */
  readonly islands?: readonly string[];
  /** Seconds since 1970; `toS` is not part of it. */
  readonly fromS: number;
  readonly toS: number;
  readonly resolutionS: ResolutionS;
}

export interface SeriesPoint {
  readonly name: string;
  readonly island: string;
  /** When its bucket begins, in seconds since 1970. */
  readonly atS: number;
  readonly count: number;
  readonly min: number;
  readonly max: number;
  readonly sum: number;
  readonly last: number;
}

/** @param number of the first of them: each has its own */
export async function insertRecords(
  transaction: Transaction,
  run: string,
  records: readonly KeptRecord[],
  number: number,
): Promise<void> {
  const rows = records.map(({ atS, record }, i) => [run, number + i, record.kind, atS, textOf(record)]);
  await insertRows(transaction, 'INSERT INTO helio_records (run, number, kind, at_s, record)', rows);
}

/** The newest, oldest first. */
export async function selectRecords(
  transaction: Transaction,
  run: string,
  { kinds, fromS = 0, toS = Number.MAX_SAFE_INTEGER, most = MOST_RECORDS }: RecordQuery,
): Promise<readonly KeptRecord[]> {
  const rows: Row[] = [];
  for (const kind of new Set(kinds))
    rows.push(
      ...(await transaction.query(
        'SELECT number, at_s, record FROM helio_records WHERE run = $1 AND kind = $2 AND at_s >= $3 AND at_s < $4 ORDER BY number DESC LIMIT $5',
        [run, kind, fromS, toS, Math.min(most, MOST_RECORDS)],
      )),
    );
  return rows
    .toSorted((a, b) => Number(a.number) - Number(b.number))
    .slice(-most)
    .map((row) => ({ atS: Number(row.at_s), record: JSON.parse(String(row.record)) as RunRecord }));
}

export async function insertBuckets(transaction: Transaction, run: string, buckets: readonly Bucket[]): Promise<void> {
  // A clock that was set back closes a bucket twice, and no statement may write a row twice.
  const each = new Map<string, Bucket>();
  for (const bucket of buckets) {
    const key = `${bucket.resolutionS} ${bucket.bucketS} ${bucket.island}`;
    const before = each.get(key);
    each.set(key, before === undefined ? bucket : { ...bucket, points: joinPoints(before.points, bucket.points) });
  }
  const rows = [...each.values()].map(({ island, resolutionS, bucketS, points }) => [
    run,
    resolutionS,
    bucketS,
    island,
    textOfPoints(points),
  ]);
  const tail = 'ON CONFLICT (run, resolution_s, bucket_s, island) DO UPDATE SET points = excluded.points';
  await insertRows(transaction, 'INSERT INTO helio_series (run, resolution_s, bucket_s, island, points)', rows, tail);
}

/** Buckets that are over and not yet in one of the next resolution, perhaps: what a coordinator goes on from. */
export async function selectUnfinished(
  transaction: Transaction,
  run: string,
  nowS: number,
): Promise<readonly Bucket[]> {
  const [row] = await transaction.query(
    'SELECT MAX(bucket_s) AS newest FROM helio_series WHERE run = $1 AND resolution_s <= $2 AND bucket_s <= $3',
    [run, RESOLUTIONS[0]!.resolutionS, Math.ceil(nowS)],
  );
  if (row?.newest === null || row?.newest === undefined) return [];
  const found: Bucket[] = [];
  for (const [level, { resolutionS }] of RUN_RESOLUTIONS.entries()) {
    // One before as well: it may have been over, and its coordinator killed before that was written.
    const coarser = (RUN_RESOLUTIONS[level + 1] ?? RUN_RESOLUTIONS[level]!).resolutionS;
    const from = bucketOf(Number(row.newest), coarser) - coarser;
    found.push(...(await selectBuckets(transaction, run, resolutionS, from, nowS + 1)));
  }
  return found;
}

/** Where a coarse bucket is not over yet, the finer ones of its time are put together. */
export async function selectSeries(
  transaction: Transaction,
  run: string,
  { names, islands, fromS, toS, resolutionS }: SeriesQuery,
): Promise<readonly SeriesPoint[]> {
  const only = islands !== undefined && islands.length <= MOST_NAMED ? islands : undefined;
  const wanted = islands === undefined ? undefined : new Set(islands);
  const found = new Map<string, Bucket>();
  let from = bucketOf(fromS, resolutionS);
  for (const { resolutionS: own } of RUN_RESOLUTIONS.filter((each) => each.resolutionS <= resolutionS).toReversed()) {
    for (const bucket of await selectBuckets(transaction, run, own, from, toS, only)) {
      from = Math.max(from, bucket.bucketS + own);
      if (wanted?.has(bucket.island) === false) continue;
      const bucketS = bucketOf(bucket.bucketS, resolutionS);
      const key = `${bucketS} ${bucket.island}`;
      const before = found.get(key);
      const points = before === undefined ? bucket.points : joinPoints(before.points, bucket.points);
      found.set(key, { ...bucket, resolutionS, bucketS, points });
    }
  }
  return [...found.values()].flatMap(({ island, bucketS, points }) =>
    names.flatMap((name) => {
      const point = Object.hasOwn(points, name) ? points[name] : undefined;
      if (point === undefined) return [];
      const [count, min, max, sum, last] = point;
      return [{ name, island, atS: bucketS, count, min, max, sum, last }];
    }),
  );
}

/** In their order; of too many the newest. */
async function selectBuckets(
  transaction: Transaction,
  run: string,
  resolutionS: ResolutionS,
  fromS: number,
  toS: number,
  islands?: readonly string[],
): Promise<readonly Bucket[]> {
  if (islands?.length === 0) return [];
  const places = islands?.map((_, i) => `$${i + 5}`).join(', ');
  const rows = await transaction.query(
    `SELECT bucket_s, island, points FROM helio_series WHERE run = $1 AND resolution_s = $2 AND bucket_s >= $3 AND bucket_s < $4
      ${places === undefined ? '' : `AND island IN (${places})`} ORDER BY bucket_s DESC, island DESC LIMIT ${MOST_ANSWERED}`,
    [run, resolutionS, Math.floor(fromS), Math.ceil(toS), ...(islands ?? [])],
  );
  return rows
    .map((row) => ({
      island: String(row.island),
      resolutionS,
      bucketS: Number(row.bucket_s),
      points: pointsIn(String(row.points)),
    }))
    .toReversed();
}

/** Forgets what is too old or too much. */
export async function prune(
  transaction: Transaction,
  run: string,
  nowS: number,
  most: { readonly records: number; readonly buckets: number } = { records: MOST_RECORDS, buckets: MOST_BUCKETS },
): Promise<void> {
  for (const kind of RECORD_KINDS)
    await transaction.query(
      `DELETE FROM helio_records WHERE run = $1 AND kind = $2 AND number <=
        (SELECT number FROM helio_records WHERE run = $1 AND kind = $2 ORDER BY number DESC LIMIT 1 OFFSET $3)`,
      [run, kind, most.records],
    );
  const ofRun = "run = $1 AND resolution_s = $2 AND island = ''";
  for (const { resolutionS, keptS } of RUN_RESOLUTIONS)
    await forget(transaction, ofRun, run, resolutionS, nowS - keptS);
  for (const { resolutionS, keptS } of RESOLUTIONS) {
    const which = "run = $1 AND resolution_s = $2 AND island <> ''";
    await forget(transaction, which, run, resolutionS, nowS - keptS);
    // Whole buckets of time, all islands alike.
    await transaction.query(
      `DELETE FROM helio_series WHERE ${which} AND bucket_s <=
        (SELECT bucket_s FROM helio_series WHERE ${which} ORDER BY bucket_s DESC LIMIT 1 OFFSET $3)`,
      [run, resolutionS, most.buckets],
    );
  }
}

async function forget(
  transaction: Transaction,
  which: string,
  run: string,
  resolutionS: ResolutionS,
  beforeS: number,
): Promise<void> {
  if (Number.isFinite(beforeS))
    await transaction.query(`DELETE FROM helio_series WHERE ${which} AND bucket_s < $3`, [
      run,
      resolutionS,
      Math.floor(beforeS),
    ]);
}

/** As JSON, of a bounded length: of long lists the first, of long sentences the beginning. */
function textOf(record: RunRecord): string {
  const text = JSON.stringify(record);
  if (text.length <= MOST_CHARACTERS) return text;
  const shorten = (_: string, value: unknown): unknown =>
    Array.isArray(value) ? value.slice(0, 16) : typeof value === 'string' ? value.slice(0, 500) : value;
  return JSON.stringify({ ...record, shortened: true }, shorten);
}

/** What only varies has all five numbers of a point; of what grows the first and the last are enough. */
const VARYING: ReadonlySet<string> = new Set([
  'loss',
  'gradNorm',
  'tokensPerS',
  'validationLoss',
  'contributions',
  'training',
]);

/** Short, as there are many rows: `[value]`, `[first, last]`, or the whole point. */
function textOfPoints(points: Points): string {
  const short: Record<string, readonly number[]> = {};
  for (const [name, point] of Object.entries(points)) {
    const [count, min, max, , last] = point;
    short[name] = count === 1 ? [last] : VARYING.has(name) ? point : min === max ? [last] : [min, last];
  }
  return JSON.stringify(short, rounded);
}

function pointsIn(text: string): Points {
  const short = JSON.parse(text) as Readonly<Record<string, readonly number[]>>;
  const points: Record<string, Point> = Object.create(null);
  for (const [name, numbers] of Object.entries(short)) {
    const [first, last = first] = numbers as [number, number?];
    points[name] =
      numbers.length === 5
        ? (numbers as unknown as Point)
        : [
            numbers.length,
            Math.min(first, last),
            Math.max(first, last),
            numbers.length === 1 ? first : first + last,
            last,
          ];
  }
  return points;
}

/** Seven digits of a fraction are enough for a curve. */
const rounded = (_: string, value: unknown): unknown =>
  typeof value === 'number' && !Number.isInteger(value) ? Number(value.toPrecision(7)) : value;
