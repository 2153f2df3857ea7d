import type { RunRecord } from '../core/events.ts';
import { insertRows, type Row, type Transaction } from './database.ts';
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

/** Stores and queries a run's history records and time series. Both are limited in age, row count and row size. */

/** Kinds of records that are stored individually. Progress records go into time buckets instead. */
export type RecordKind = Exclude<RunRecord['kind'], 'progress'>;
const KINDS: Readonly<Record<RecordKind, true>> = {
  phase: true,
  island: true,
  merge: true,
  agreement: true,
  evaluation: true,
  'evaluation-given-up': true,
  'took-records': true,
  rollback: true,
  plan: true,
  schedule: true,
  examples: true,
  doubted: true,
  'left-out': true,
  reach: true,
  link: true,
  'relay-link': true,
  downlink: true,
  checkpoint: true,
  sample: true,
  offence: true,
  suspension: true,
  readmission: true,
  energy: true,
  'energy-refused': true,
  'rl-step': true,
  'rl-validation': true,
  'rl-rejected': true,
  'rl-warning': true,
};
export const RECORD_KINDS = Object.keys(KINDS) as readonly RecordKind[];
/** Records retained per kind, and the maximum characters per record. */
export const MAX_RECORDS = 20_000;
const MAX_CHARACTERS = 8_192;
/** Rows retained per resolution, over all islands. Run-level rows do not count. */
export const MAX_BUCKETS = 500_000;
/** Maximum rows per query; the newest are returned. */
const MAX_RESULT_ROWS = 100_000;
/** Maximum islands in an SQL filter. With more, all rows are read and filtered here. */
const MAX_FILTERED_ISLANDS = 128;

export interface StoredRecord {
  /** Unix time in seconds. */
  readonly atS: number;
  readonly record: RunRecord;
}

export interface RecordQuery {
  readonly kinds: readonly RecordKind[];
  readonly fromS?: number;
  /** The end of the time range in Unix seconds, exclusive. */
  readonly toS?: number;
  readonly most?: number;
}

export interface SeriesQuery {
  /**
   * Metric names. Per island: progress fields (`loss`, `tokens`, …), `sentBytes`, `receivedBytes`. Per run:
   * `validationLoss`, `runStep`, `contributions`, `agreement`, `correlation`, `outerStep`.
   */
  readonly names: readonly string[];
  /** The islands whose metrics to read; '' stands for the run as a whole. Default: all. */
  readonly islands?: readonly string[];
  /** Unix time; `toS` is exclusive. */
  readonly fromS: number;
  readonly toS: number;
  readonly resolutionS: ResolutionS;
}

export interface SeriesPoint {
  readonly name: string;
  readonly island: string;
  /** The start of its bucket, in Unix time. */
  readonly atS: number;
  readonly count: number;
  readonly min: number;
  readonly max: number;
  readonly sum: number;
  readonly last: number;
}

/** @param number the sequence number of the first record */
export async function insertRecords(
  transaction: Transaction,
  run: string,
  records: readonly StoredRecord[],
  number: number,
): Promise<void> {
  const rows = records.map(({ atS, record }, i) => [run, number + i, record.kind, atS, textOf(record)]);
  await insertRows(transaction, 'INSERT INTO helio_records (run, number, kind, at_s, record)', rows);
}

/** The latest matching records, oldest first. */
export async function selectRecords(
  transaction: Transaction,
  run: string,
  { kinds, fromS = 0, toS = Number.MAX_SAFE_INTEGER, most = MAX_RECORDS }: RecordQuery,
): Promise<readonly StoredRecord[]> {
  const rows: Row[] = [];
  for (const kind of new Set(kinds))
    rows.push(
      ...(await transaction.query(
        'SELECT number, at_s, record FROM helio_records WHERE run = $1 AND kind = $2 AND at_s >= $3 AND at_s < $4 ORDER BY number DESC LIMIT $5',
        [run, kind, fromS, toS, Math.min(most, MAX_RECORDS)],
      )),
    );
  return rows
    .toSorted((a, b) => Number(a.number) - Number(b.number))
    .slice(-most)
    .map((row) => ({ atS: Number(row.at_s), record: JSON.parse(String(row.record)) as RunRecord }));
}

export async function insertBuckets(transaction: Transaction, run: string, buckets: readonly Bucket[]): Promise<void> {
  // A clock that was set back can close a bucket twice, but one statement cannot upsert a row twice.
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

/** Recent buckets that may not have been rolled up yet, for a restarting coordinator. */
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
    // Also rebuild the previous coarse time bucket, which a crash may have kept from being written.
    const coarser = (RUN_RESOLUTIONS[level + 1] ?? RUN_RESOLUTIONS[level]!).resolutionS;
    const from = bucketOf(Number(row.newest), coarser) - coarser;
    found.push(...(await selectBuckets(transaction, run, resolutionS, from, nowS + 1)));
  }
  return found;
}

/** Queries time series. An unfinished coarse bucket is assembled from finer ones. */
export async function selectSeries(
  transaction: Transaction,
  run: string,
  { names, islands, fromS, toS, resolutionS }: SeriesQuery,
): Promise<readonly SeriesPoint[]> {
  const only = islands !== undefined && islands.length <= MAX_FILTERED_ISLANDS ? islands : undefined;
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

/** Buckets in time order; the newest if there are too many. */
async function selectBuckets(
  transaction: Transaction,
  run: string,
  resolutionS: ResolutionS,
  fromS: number,
  toS: number,
  islands?: readonly string[],
): Promise<readonly Bucket[]> {
  if (islands?.length === 0) return [];
  const placeholders = islands?.map((_, i) => `$${i + 5}`).join(', ');
  const rows = await transaction.query(
    `SELECT bucket_s, island, points FROM helio_series WHERE run = $1 AND resolution_s = $2 AND bucket_s >= $3 AND bucket_s < $4
      ${placeholders === undefined ? '' : `AND island IN (${placeholders})`} ORDER BY bucket_s DESC, island DESC LIMIT ${MAX_RESULT_ROWS}`,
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

export async function prune(
  transaction: Transaction,
  run: string,
  nowS: number,
  most: { readonly records: number; readonly buckets: number } = { records: MAX_RECORDS, buckets: MAX_BUCKETS },
): Promise<void> {
  for (const kind of RECORD_KINDS)
    await transaction.query(
      `DELETE FROM helio_records WHERE run = $1 AND kind = $2 AND number <=
        (SELECT number FROM helio_records WHERE run = $1 AND kind = $2 ORDER BY number DESC LIMIT 1 OFFSET $3)`,
      [run, kind, most.records],
    );
  const ofRun = "run = $1 AND resolution_s = $2 AND island = ''";
  for (const { resolutionS, keptS } of RUN_RESOLUTIONS)
    await deleteBefore(transaction, ofRun, run, resolutionS, nowS - keptS);
  for (const { resolutionS, keptS } of RESOLUTIONS) {
    const which = "run = $1 AND resolution_s = $2 AND island <> ''";
    await deleteBefore(transaction, which, run, resolutionS, nowS - keptS);
    // Deletes whole time buckets, so that all islands keep the same range.
    await transaction.query(
      `DELETE FROM helio_series WHERE ${which} AND bucket_s <=
        (SELECT bucket_s FROM helio_series WHERE ${which} ORDER BY bucket_s DESC LIMIT 1 OFFSET $3)`,
      [run, resolutionS, most.buckets],
    );
  }
}

async function deleteBefore(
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

/** Serializes a record, truncating long lists and strings to bound its size. */
function textOf(record: RunRecord): string {
  const text = JSON.stringify(record);
  if (text.length <= MAX_CHARACTERS) return text;
  const shorten = (_: string, value: unknown): unknown =>
    Array.isArray(value) ? value.slice(0, 16) : typeof value === 'string' ? value.slice(0, 500) : value;
  return JSON.stringify({ ...record, shortened: true }, shorten);
}

/** Metrics that store count, min, max, sum and last per bucket. Cumulative ones need only the first and last value. */
const VARYING: ReadonlySet<string> = new Set([
  'loss',
  'gradNorm',
  'learningRate',
  'tokensPerS',
  'validationLoss',
  'contributions',
  'training',
]);

/** Serializes points compactly, each as `[value]`, `[first, last]`, or all five numbers. */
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

/** Seven significant digits are enough for a chart. */
const rounded = (_: string, value: unknown): unknown =>
  typeof value === 'number' && !Number.isInteger(value) ? Number(value.toPrecision(7)) : value;
