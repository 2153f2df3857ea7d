/** Seeded autocorrelated noise. A value depends only on the seed and the hour, not on the requested range. */

const BLOCK = 4096;
/** Burn-in hours before each block. Even at an autocorrelation of 0.995, only 0.6 % of the initial state remains. */
const WARM_UP = 1024;

/** 32-bit hash of a seed, a stream and an index (murmur3 finalizer). */
export function hash(seed: number, stream: number, index: number): number {
  let h = Math.imul(seed ^ 0x9e3779b9, 0x85ebca6b) ^ Math.imul(stream + 1, 0xc2b2ae35) ^ Math.imul(index, 0x27d4eb2f);
  h = Math.imul(h ^ (h >>> 16), 0x85ebca6b);
  h = Math.imul(h ^ (h >>> 13), 0xc2b2ae35);
  return (h ^ (h >>> 16)) >>> 0;
}

/** Derives a seed from a name (FNV-1a), so that each zone and location gets independent noise. */
export function seedOf(name: string, seed: number): number {
  let h = 0x811c9dc5 ^ seed;
  for (let i = 0; i < name.length; i++) h = Math.imul(h ^ name.charCodeAt(i), 0x01000193);
  return h | 0;
}

/** Approximately standard normal: the sum of four uniform numbers, bounded by ±3.5. */
export function nearlyNormal(seed: number, stream: number, index: number): number {
  const a = hash(seed, stream, index);
  const b = hash(seed, stream + 0x10000, index);
  return (((a & 0xffff) + (a >>> 16) + (b & 0xffff) + (b >>> 16)) / 65536 - 2) * Math.sqrt(3);
}

/** An hourly AR(1) process with mean 0, standard deviation 1 and autocorrelation `memory` (0 to 0.995). */
export function noise(seed: number, stream: number, memory: number, firstHour: number, hours: number): Float64Array {
  const values = new Float64Array(hours);
  const fresh = Math.sqrt(1 - memory * memory);
  const end = firstHour + hours;
  for (let block = Math.floor(firstHour / BLOCK) * BLOCK; block < end; block += BLOCK) {
    let value = nearlyNormal(seed, stream, block - WARM_UP - 1);
    const last = Math.min(block + BLOCK, end);
    for (let hour = block - WARM_UP; hour < last; hour++) {
      value = memory * value + fresh * nearlyNormal(seed, stream, hour);
      if (hour >= firstHour && hour >= block) values[hour - firstHour] = value;
    }
  }
  return values;
}

/** Standard normal CDF (Abramowitz and Stegun 26.2.17, error < 7.5e-8). */
export function normalCdf(z: number): number {
  const t = 1 / (1 + 0.2316419 * Math.abs(z));
  const tail =
    0.3989422804 *
    Math.exp((-z * z) / 2) *
    t *
    (0.31938153 + t * (-0.356563782 + t * (1.781477937 + t * (-1.821255978 + t * 1.330274429))));
  return z > 0 ? 1 - tail : tail;
}
