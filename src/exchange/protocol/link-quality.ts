import { z } from 'zod';
import { slowLinkSettingsSchema } from './slow-link.ts';

const rate = z.number().min(0).nullable();

/** Recent bandwidth and latency of an island's link; null until measured. A capped link reports its cap. */
export const linkQualitySchema = z.object({
  /** Upload bandwidth of the island. */
  upBitsPerS: rate,
  downBitsPerS: rate,
  /** Round-trip time: the minimum of the recent samples. */
  roundTripMs: rate,
  /** Fraction of packets that the island retransmitted. Only the island can measure it. */
  packetLoss: z.number().min(0).optional(),
  /** Present if the island's link is so slow that it uses a fallback codec or uploads less often. */
  thin: slowLinkSettingsSchema.optional(),
});
export type LinkQuality = z.output<typeof linkQualitySchema>;

/** 800 kbit/s, 4.82 Mbit/s, 1 Gbit/s */
export function bitRate(bitsPerS: number): string {
  const [unit, size] = bitsPerS >= 999.5e6 ? ['Gbit/s', 1e9] : bitsPerS >= 999.5e3 ? ['Mbit/s', 1e6] : ['kbit/s', 1e3];
  return `${Number((bitsPerS / size).toPrecision(3))} ${unit}`;
}
