/**
 * A seeded permutation of 0 … count − 1 that needs no memory: a Feistel network over the next power of four, walked
 * until it falls inside the range (cycle walking, Black and Rogaway 2002). So a shuffled data set of any size resumes at
 * any place at once.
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
    // A shift by 31 bits at most: half is at most 2²⁶.
    return (left >>> 0) * half + (right >>> 0);
  };
  return (index) => {
    // From outside the walk may never come inside.
    if (!(index >= 0 && index < count)) throw new RangeError(`There is no place ${index} among ${count}.`);
    let value = once(index);
    while (value >= count) value = once(value);
    return value;
  };
}

/** Stretches of a chapter. */
const STRETCHES = 16;

/**
 * The same for a sequence that may be longer than what can be held: in chapters, one after the other. A chapter is sixteen stretches of neighbours, drawn from all
 * of the sequence, and its places are visited in random order. So whoever reads by this order needs one chapter at a time. A sequence of no more than one
 * chapter is shuffled as a whole.
 *
 * @param stretch neighbours that stay in one chapter
 */
export function chapters(count: number, stretch: number, ...seeds: readonly number[]): (index: number) => number {
  const whole = Math.floor(count / stretch);
  if (whole <= STRETCHES) return permutation(count, ...seeds);
  const drawn = permutation(whole, ...seeds);
  const length = STRETCHES * stretch;
  let cached = { chapter: -1, order: (place: number): number => place };
  return (index) => {
    const chapter = Math.floor(index / length);
    const begin = chapter * length;
    // What is left of the sequence behind its last whole stretch stays there: it is the end of the last chapter.
    const size = Math.min(length, count - begin);
    if (cached.chapter !== chapter) cached = { chapter, order: permutation(size, ...seeds, chapter + 1) };
    const place = begin + cached.order(index - begin);
    const number = Math.floor(place / stretch);
    return number < whole ? drawn(number) * stretch + (place % stretch) : place;
  };
}

const ROUNDS = 6;

/** The finalizer of MurmurHash3 over both words. */
function mix(hash: number, value: number): number {
  let h = Math.imul(hash ^ (value | 0) ^ Math.imul(Math.floor(value / 2 ** 32) | 0, 0x9e3779b1), 0x85ebca6b);
  h = Math.imul(h ^ (h >>> 13), 0xc2b2ae35);
  h ^= h >>> 16;
  return Math.imul(h ^ (h >>> 15), 0x27d4eb2f) ^ hash;
}
