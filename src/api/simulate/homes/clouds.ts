import { uniform } from '../core/random.ts';

/** Seeded cloud cover (value noise). It is a pure function of time, so all processes see the same weather. */

const HOUR_MS = 3_600_000;
/** Two time scales: weather fronts and single clouds. */
const OCTAVES = [
  { stepMs: 5 * HOUR_MS, share: 0.65 },
  { stepMs: 0.5 * HOUR_MS, share: 0.35 },
] as const;
/** Fraction of irradiance that passes through the thickest cloud. */
const MIN_CLOUD_FACTOR = 0.12;

/** Irradiance relative to clear sky, 0.12 to 1. @param cloudiness 0 is always clear, 1 almost always overcast */
export function cloudFactor(seed: number, atMs: number, cloudiness: number): number {
  let cover = 0;
  for (const [i, { stepMs, share }] of OCTAVES.entries()) {
    const slot = Math.floor(atMs / stepMs);
    const part = atMs / stepMs - slot;
    const smooth = part * part * (3 - 2 * part);
    cover += share * ((1 - smooth) * uniform(seed, i, slot) + smooth * uniform(seed, i, slot + 1));
  }
  // Cloudiness shifts the distribution, so both sunny and overcast periods remain.
  const covered = Math.min(1, Math.max(0, (cover - (1 - cloudiness)) / 0.45 + 0.1));
  return 1 - (1 - MIN_CLOUD_FACTOR) * covered;
}
