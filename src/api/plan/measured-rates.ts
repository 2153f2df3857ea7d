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
 * One merge worker, from four uploads in the bucket to the broadcast in the bucket: 4 × 3.12 B values took 208 s on two
 * Xeon cores that also ran the S3 server (`npm run bench clusters -- --only worker`).
 */
export const WORKER_VALUES_PER_S = 60e6;

/**
 * One thread of a Python island's rank, by its CPU time for 16.8 M values on a busy machine. Per value, the snapshot,
 * encoding and SHA-256 took 12.8 ns, and SHA-256, decoding and the write 8.6 ns.
 */
export const RANK_VALUES_PER_S = { encode: 80e6, decode: 115e6 } as const;
