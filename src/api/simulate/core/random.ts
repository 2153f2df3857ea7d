/** A stateless random number in [0, 1): the hash (murmur3 finalizer) of a seed, a stream and an index. */
export function uniform(seed: number, stream: number, index: number): number {
  let h = Math.imul(seed ^ 0x9e3779b9, 0x85ebca6b) ^ Math.imul(stream + 1, 0xc2b2ae35) ^ Math.imul(index, 0x27d4eb2f);
  h = Math.imul(h ^ (h >>> 16), 0x85ebca6b);
  h = Math.imul(h ^ (h >>> 13), 0xc2b2ae35);
  return ((h ^ (h >>> 16)) >>> 0) / 2 ** 32;
}

/** Exceeds the maximum group size, because a group's islands use consecutive seeds. */
const SEED_STRIDE = 1_000_003;

/** Combines a component's seed with the world's seed. World seed 0 leaves it unchanged. */
export const combineSeeds = (worldSeed: number, own: number): number => (own + SEED_STRIDE * worldSeed) % 2 ** 31;
