/**
 * The time that a GPU spends on copying the streamed layers of a frozen base. Modelled from assumed bandwidths, and not
 * measured. Copies are taken not to overlap with computation, so that the estimate errs on the slow side.
 */

/** Assumed: PCIe 3.0 x16 or 4.0 x8, and an NVMe SSD. */
const [RAM_BYTES_PER_S, DISK_BYTES_PER_S] = [12e9, 3e9];
/** Once forward, and once backward, where a checkpointed layer is recomputed and differentiated in one visit. */
const READS_PER_PASS = 2;

/**
 * Seconds per forward and backward pass.
 * @param cacheBytes the RAM in which the operating system can cache the layers' file
 */
export function streamingS(streamedBytes: number, cacheBytes: number): number {
  const cachedBytes = Math.max(0, Math.min(streamedBytes, cacheBytes));
  return READS_PER_PASS * (cachedBytes / RAM_BYTES_PER_S + (streamedBytes - cachedBytes) / DISK_BYTES_PER_S);
}
