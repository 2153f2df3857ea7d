/** Timeouts for downloading pieces from peers. The simulator uses the same values. */

/** A download that stalls for this long is retried from where it stopped. */
export const PEER_STALL_MS = 10_000;
/** Minimum bandwidth, so that a peer that trickles data eventually times out. */
const MIN_BYTES_PER_S = 16 * 1024;

/** Timeout for one piece. `atOnce` is the size of all concurrent requests; the peer uploads about as much to others. */
export const pieceTimeoutMs = (atOnce: number): number => PEER_STALL_MS + Math.ceil((1000 * atOnce) / MIN_BYTES_PER_S);

/** Timeout for the slower half of the pieces, as a multiple of the time that the faster half took to arrive. */
const STRAGGLER_FACTOR = 4;
const MIN_STRAGGLER_MS = 2_000;

/** Timeout for the remaining pieces once half have arrived. @param tookMs duration of the first half */
export const stragglerTimeoutMs = (tookMs: number): number => Math.max(MIN_STRAGGLER_MS, STRAGGLER_FACTOR * tookMs);
