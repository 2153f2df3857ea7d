import fc from 'fast-check';
import { expect, it } from 'vitest';
import { bfloat16ToFloat32 } from '../../../src/ml/tensor/half.ts';
import { inMemory } from '../../../src/ml/tensor/tensor-source.ts';
import { withChangedRows } from '../../../src/ml/tensor/tensor-views.ts';

it('a chain of changed rows gives the same values in any range, and leaves its source alone', () => {
  const [rows, columns] = [150, 1_100];
  const stored = Float32Array.from({ length: rows * columns }, (_, i) => i % columns);
  const addRowIndex = (values: Float32Array, first: number): void =>
    values.set(values.map((value, i) => value + 1_000 * (first + Math.floor(i / columns))));
  const twice = withChangedRows(withChangedRows(inMemory([rows, columns], stored), addRowIndex), addRowIndex);
  const place = fc.oneof(
    fc.nat(stored.length),
    fc.nat(rows).map((row) => row * columns),
  );
  fc.assert(
    fc.property(place, fc.oneof(fc.nat(2 * columns), place), (begin, length) => {
      const values = twice.read(begin, Math.min(stored.length, begin + length));
      return values.every((value, i) => value === ((begin + i) % columns) + 2_000 * Math.floor((begin + i) / columns));
    }),
    { numRuns: 30 },
  );
});

it('widens each bfloat16 to the float32 that begins with its bits, also in place', () => {
  const count = 2 ** 16 + 3;
  const floats = new Float32Array(count);
  const halves = new Uint16Array(floats.buffer, 2 * count);
  for (let i = 0; i < count; i++) halves[i] = i;
  bfloat16ToFloat32(halves, floats);
  expect(new Int32Array(floats.buffer).every((bits, i) => bits === i << 16)).toBe(true);
});
