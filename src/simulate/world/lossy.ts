/** What a packet of Ethernet carries of a TCP stream. */
const SEGMENT_BITS = 8 * 1_448;

/**
 * The most that one TCP connection carries where packets are lost by chance: the mean window of CUBIC, and of Reno where that is larger (RFC 8312, section 5.1). Infinite where
 * none is lost. Timeouts are left out, so beyond a few per cent it is too much.
 */
export function lossyBitsPerS(roundTripMs: number, packetLoss: number): number {
  if (packetLoss === 0 || roundTripMs === 0) return Number.POSITIVE_INFINITY;
  const roundTripS = roundTripMs / 1_000;
  const segments = Math.max(1.2 / Math.sqrt(packetLoss), 1.054 * (roundTripS / packetLoss) ** 0.75);
  return (segments * SEGMENT_BITS) / roundTripS;
}
