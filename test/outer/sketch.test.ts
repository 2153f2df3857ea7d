import { expect, it } from 'vitest';
import { sketchDistance, sketchOf } from '../../src/outer/sketch.ts';
import { fromBase64 } from '../../src/protocol/identity.ts';
import { seededRandom } from '../../src/util/random.ts';

const random = seededRandom(3);
const numbers = (length = 10_000): Float32Array => Float32Array.from({ length }, () => random.uniform() - 0.5);
const base = numbers();
const sketch = (own: Float32Array): string => sketchOf(base, own);

it('estimates the relative distance between two updates', () => {
  const own = numbers();
  const beside = own.map((x, i) => x + 0.01 * (x - base[i]!));
  expect(sketchDistance(sketch(own), sketch(own))).toBe(0);
  expect(sketchDistance(sketch(own), sketch(beside))).toBeCloseTo(0.01, 3);
  expect(sketchDistance(sketch(own), sketch(numbers()))).toBeGreaterThan(0.5);
});

it('gives distance 0 for two zero updates, and infinity for NaN', () => {
  expect(sketchDistance(sketch(base), sketch(base))).toBe(0);
  expect(sketchDistance(sketch(numbers()), sketch(numbers().fill(Number.NaN)))).toBe(Number.POSITIVE_INFINITY);
});

it('is the same on every machine', () => {
  // From a Python reference: the MurmurHash3 finalizer in integers, and struct.pack('<64f', …).
  const sketched = new Float32Array(fromBase64(sketchOf(Float32Array.of(1, 2, 3, 4), new Float32Array(4))).buffer);
  const filled = [...sketched.entries()].filter(([, value]) => value !== 0);
  expect(filled).toEqual([
    [0, 1],
    [6, 3],
    [39, 4],
    [55, 2],
  ]);
});
