/**
 * A seeded permutation of 0 … count − 1 in constant memory: a Feistel network over the next power of four, applied
 * until the result is in range (cycle walking, Black and Rogaway 2002). A shuffled data set of any size can therefore
 * resume at any index.
 *
 * @param count at most 2⁵²
 */
export function permutation(count: number, ...seeds: readonly number[]): (index: number) => number {
  const bits = Math.max(1, Math.ceil(Math.log2(Math.max(2, count)) / 2));
  const half = 2 ** bits;
  const keys = Array.from({ length: ROUNDS }, (_, round) => seeds.reduce((hash, seed) => mix(hash, seed), round + 1));
  const once = (value: number): number => {
    let left = Math.floor(value / half);
    let right = value % half;
    for (const key of keys) [left, right] = [right, (left ^ mix(key, right)) & (half - 1)];
    // The bitwise operations fit in 32 bits because `half` is at most 2²⁶.
    return (left >>> 0) * half + (right >>> 0);
  };
  return (index) => {
    // Cycle walking from an out-of-range index might never terminate.
    if (!(index >= 0 && index < count)) throw new RangeError(`Index ${index} is out of range for ${count} items.`);
    let value = once(index);
    while (value >= count) value = once(value);
    return value;
  };
}

const SEGMENTS_PER_BLOCK = 16;

/**
 * A block shuffle for sequences too long to hold in memory. Each block consists of 16 contiguous segments drawn at
 * random from the whole sequence, and is shuffled internally, so a reader needs only one block at a time. A sequence of
 * up to one block is shuffled as a whole.
 *
 * @param segment length of a segment
 */
export function blockShuffle(count: number, segment: number, ...seeds: readonly number[]): (index: number) => number {
  const whole = Math.floor(count / segment);
  if (whole <= SEGMENTS_PER_BLOCK) return permutation(count, ...seeds);
  const drawn = permutation(whole, ...seeds);
  const length = SEGMENTS_PER_BLOCK * segment;
  let cached = { chapter: -1, order: (place: number): number => place };
  return (index) => {
    const chapter = Math.floor(index / length);
    const begin = chapter * length;
    // The remainder after the last whole segment belongs to the last block.
    const size = Math.min(length, count - begin);
    if (cached.chapter !== chapter) cached = { chapter, order: permutation(size, ...seeds, chapter + 1) };
    const place = begin + cached.order(index - begin);
    const number = Math.floor(place / segment);
    return number < whole ? drawn(number) * segment + (place % segment) : place;
  };
}

const ROUNDS = 6;

/** Mixes two words with the MurmurHash3 finalizer. */
function mix(hash: number, value: number): number {
  let h = Math.imul(hash ^ (value | 0) ^ Math.imul(Math.floor(value / 2 ** 32) | 0, 0x9e3779b1), 0x85ebca6b);
  h = Math.imul(h ^ (h >>> 13), 0xc2b2ae35);
  h ^= h >>> 16;
  return Math.imul(h ^ (h >>> 15), 0x27d4eb2f) ^ hash;
}
