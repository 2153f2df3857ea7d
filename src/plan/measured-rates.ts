/**
 * The measured rates behind a plan, all from the reference machine: two cores of a shared 2 GHz Xeon without SHA
 * instructions. Updates are int4, and a value of each update counts.
 */

/**
 * A coordinator that merges by itself: an outer step with 8 islands and 10⁸ parameters took 8.4 s on two cores that
 * also ran the islands (`npm run bench coordinator`).
 */
export const COORDINATOR_VALUES_PER_S = (8 * 1e8) / 8.4;

/**
 * One merge worker, from four uploads in the bucket to the broadcast in the bucket, with the S3 server on the other core
 * (`npm run bench clusters -- --only worker`).
 */
export const WORKER_VALUES_PER_S = 50e6;

/** One rank of a Python island, on one core (`npm run bench clusters -- --only exchange`). */
export const RANK_VALUES_PER_S = { encode: 200e6, decode: 400e6 } as const;
