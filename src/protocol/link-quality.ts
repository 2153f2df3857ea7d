import { z } from 'zod';
import { thinLinkSchema } from './thin-link.ts';

const rate = z.number().min(0).nullable();

/** What an island's link carried lately; null is what no transfer has shown yet. With a cap it is the cap. */
export const linkQualitySchema = z.object({
  /** From the island. */
  upBitsPerS: rate,
  downBitsPerS: rate,
  /** The shortest of the last few. */
  roundTripMs: rate,
  /** Share of the island's packets that it had to send again. The island alone knows. */
  packetLoss: z.number().min(0).optional(),
  /** How it hands in over it, where that is not as the others do. */
  thin: thinLinkSchema.optional(),
});
export type LinkQuality = z.output<typeof linkQualitySchema>;

/** 800 kbit/s, 4.82 Mbit/s, 1 Gbit/s */
export function bitRate(bitsPerS: number): string {
  const [unit, size] = bitsPerS >= 999.5e6 ? ['Gbit/s', 1e9] : bitsPerS >= 999.5e3 ? ['Mbit/s', 1e6] : ['kbit/s', 1e3];
  return `${Number((bitsPerS / size).toPrecision(3))} ${unit}`;
}
