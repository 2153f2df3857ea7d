/** The clocks in a loop's checkpoint, with the field names under which Python stores them. */
import { z } from 'zod';
import { HelioError } from '../../../util/errors.ts';
import { type FragmentClock, received } from '../../core/fragment-clock.ts';

const count = z.int().min(0);
const clockSchema = z.object({
  version: count,
  round: count,
  steps: count,
  tokens: count,
  lease: z
    .object({
      ranges: z.array(z.tuple([count, count])),
      schedule_stride: z.number().default(1),
      rate_factor: z.number().default(1),
    })
    .nullish(),
});

export const storedClock = ({ version, round, steps, tokens, lease }: FragmentClock): object => ({
  ...{ version, round, steps, tokens },
  lease: lease && { ranges: lease.ranges, schedule_stride: lease.scheduleStride, rate_factor: lease.rateFactor ?? 1 },
});

/** @throws HelioError HELIO-3001 */
export function restoredClock(stored: unknown): FragmentClock {
  const { data } = clockSchema.safeParse(stored);
  if (data === undefined)
    throw new HelioError(
      'HELIO-3001',
      "The island's step counters in the checkpoint are damaged.",
      "Start without the island's state. It then continues with the run's model.",
    );
  const { version, round, steps, tokens, lease } = data;
  const clock = { ...received(version, round, 0), steps, tokens };
  if (!lease) return clock;
  return {
    ...clock,
    lease: { ranges: lease.ranges, scheduleStride: lease.schedule_stride, rateFactor: lease.rate_factor },
  };
}
