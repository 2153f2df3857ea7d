import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { bfloat16ToFloat32 } from '../../../src/ml/tensor/half.ts';
import { readSafetensors } from '../../../src/ml/tensor/safetensors.ts';
import { layOutSafetensors } from '../../../src/ml/tensor/safetensors-layout.ts';
import { inMemory, inStoredPrecision } from '../../../src/ml/tensor/tensor-source.ts';
import { inHalf, withChangedRows } from '../../../src/ml/tensor/tensor-views.ts';

it('a chain of changed rows gives the same values in any range, and leaves its source alone', async () => {
  const [rows, columns] = [150, 1_100];
  const stored = Float32Array.from({ length: rows * columns }, (_, i) => i % columns);
  const addRowIndex = (values: Float32Array, first: number): void =>
    values.set(values.map((value, i) => value + 1_000 * (first + Math.floor(i / columns))));
  const twice = withChangedRows(withChangedRows(inMemory([rows, columns], stored), addRowIndex), addRowIndex);
  const place = fc.oneof(
    fc.nat(stored.length),
    fc.nat(rows).map((row) => row * columns),
  );
  await fc.assert(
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

it.each(['F32', 'BF16', 'F16'])('a computed %s tensor is written the same through a reused buffer', (type) => {
  // All three types hold these integers exactly.
  const values = Float32Array.from({ length: 600 * 1_001 }, (_, i) => i % 251);
  const computed = withChangedRows(inMemory([600, 1_001], values), () => {});
  const source = type === 'F32' ? computed : inStoredPrecision(inHalf(computed, type));
  const pieces = Array.from(layOutSafetensors(new Map([['w', source]])).pieces(true), (piece) => piece.slice());
  const read = readSafetensors(Buffer.concat(pieces), 'test');
  expect(read.types.get('w')).toBe(type);
  expect(read.read('w').every((value, i) => value === values[i])).toBe(true);
});
