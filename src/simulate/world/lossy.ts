/** TCP payload of one Ethernet frame. */
const SEGMENT_BITS = 8 * 1_448;

/**
 * Maximum throughput of one TCP connection under random packet loss: the larger of the mean CUBIC and Reno windows (RFC
 * 8312, section 5.1). Infinite without loss. Timeouts are ignored, so it overestimates above a few percent loss.
 */
export function lossyBitsPerS(roundTripMs: number, packetLoss: number): number {
  if (packetLoss === 0 || roundTripMs === 0) return Number.POSITIVE_INFINITY;
  const roundTripS = roundTripMs / 1_000;
  const segments = Math.max(1.2 / Math.sqrt(packetLoss), 1.054 * (roundTripS / packetLoss) ** 0.75);
  return (segments * SEGMENT_BITS) / roundTripS;
}
