import { bitRate, type LinkQuality } from '../protocol/link-quality.ts';
import { thinWords } from '../protocol/thin-link.ts';

/** What is known of an island's link; empty where nothing is. */
export function linkWords({ upBitsPerS, downBitsPerS, roundTripMs, packetLoss, thin }: LinkQuality): string {
  const known = [
    upBitsPerS === null ? [] : `sends ${bitRate(upBitsPerS)}`,
    downBitsPerS === null ? [] : `receives ${bitRate(downBitsPerS)}`,
    roundTripMs === null ? [] : `${Math.max(1, Math.round(roundTripMs))} ms there and back`,
    packetLoss === undefined ? [] : `${Number((100 * packetLoss).toPrecision(2))} % of its packets sent again`,
    thin === undefined ? [] : thinWords(thin),
  ].flat();
  return known.join(', ');
}
