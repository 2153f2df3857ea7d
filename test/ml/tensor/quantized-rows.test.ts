import { expect, it } from 'vitest';
import { fakeQuantizeRows, quantizeRows, rowSizes } from '../../../src/ml/tensor/quantized-rows.ts';

/** QLoRA, arXiv 2305.14314, appendix E. */
const LEVELS = Float32Array.of(
  ...[-1, -0.6961928009986877, -0.5250730514526367, -0.39491748809814453, -0.28444138169288635, -0.18477343022823334],
  ...[-0.09105003625154495, 0, 0.07958029955625534, 0.16093020141124725, 0.24611230194568634, 0.33791524171829224],
  ...[0.44070982933044434, 0.5626170039176941, 0.7229568362236023, 1],
);

it.each([64, 100, 4_096])('rounds rows of %i weights to the NF4 values whose codes an island stores', (columns) => {
  const rows = 9;
  const values = Float32Array.from({ length: rows * columns }, (_, i) => Math.sin(i * i) * 10 ** -(i % 3));
  // Exact midpoints, a row of zeros, and a row of subnormal numbers.
  values.set([1, ...LEVELS.subarray(1).map((level, i) => (level + LEVELS[i]!) / 2)]);
  values.fill(0, columns, 2 * columns).fill(1e-40, 2 * columns, 3 * columns);
  const { codes, scales } = quantizeRows('nf4', values, columns);
  const expected = values.map((_, i) => {
    const at = Math.floor(i / columns) * 2 * rowSizes('nf4', columns).codes + (i % columns);
    return LEVELS[at % 2 === 0 ? codes[at / 2]! >> 4 : codes[(at - 1) / 2]! & 15]! * scales[Math.floor(at / 64)]!;
  });
  fakeQuantizeRows('nf4', values, columns);
  expect(values).toEqual(expected);
});

it.each([64, 101])('rounds rows of %i weights to the int8 values whose codes an island stores', (columns) => {
  const values = Float32Array.from({ length: 9 * columns }, (_, i) => Math.sin(i * i) * 10 ** -(i % 4));
  // Ties, a row of zeros, a row of subnormal numbers, and a NaN.
  values.set([127, 0.5, 1.5, -2.5, -0.5]);
  values.fill(0, columns, 2 * columns).fill(1e-40, 2 * columns, 3 * columns)[3 * columns + 5] = Number.NaN;
  const { codes, scales } = quantizeRows('int8', values, columns);
  const expected = values.map((_, i) => codes[i]! * scales[Math.floor(i / columns)]!);
  fakeQuantizeRows('int8', values, columns);
  expect([...values]).toEqual([...expected]);
});
