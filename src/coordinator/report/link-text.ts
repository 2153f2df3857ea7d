import { bitRate, type LinkQuality } from '../../exchange/protocol/link-quality.ts';
import { describeSlowLink } from '../../exchange/protocol/slow-link.ts';

/** Describes an island's measured link. Empty if nothing has been measured. */
export function describeLinkQuality({ upBitsPerS, downBitsPerS, roundTripMs, packetLoss, thin }: LinkQuality): string {
  const known = [
    upBitsPerS === null ? [] : `upload ${bitRate(upBitsPerS)}`,
    downBitsPerS === null ? [] : `download ${bitRate(downBitsPerS)}`,
    roundTripMs === null ? [] : `${Math.max(1, Math.round(roundTripMs))} ms round trip`,
    packetLoss === undefined ? [] : `${Number((100 * packetLoss).toPrecision(2))} % of packets retransmitted`,
    thin === undefined ? [] : describeSlowLink(thin),
  ].flat();
  return known.join(', ');
}
