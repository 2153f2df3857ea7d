/** The run's history: one row per merge, evaluation, phase change, violation and so on. */
export const RECORDS_TABLE = `CREATE TABLE IF NOT EXISTS helio_records (run TEXT NOT NULL, number BIGINT NOT NULL, kind TEXT NOT NULL,
  at_s DOUBLE PRECISION NOT NULL, record TEXT NOT NULL, PRIMARY KEY (run, kind, number))`;

/**
 * Time series: one row per island, resolution and bucket start (Unix time). `points` holds all metrics as JSON,
 * {METRIC: [count, min, max, sum, last]}. The island '' stands for the whole run.
 */
export const SERIES_TABLE = `CREATE TABLE IF NOT EXISTS helio_series (run TEXT NOT NULL, resolution_s BIGINT NOT NULL, bucket_s BIGINT NOT NULL,
  island TEXT NOT NULL, points TEXT NOT NULL, PRIMARY KEY (run, resolution_s, bucket_s, island))`;
