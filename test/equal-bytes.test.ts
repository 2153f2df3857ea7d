import { expect, it } from 'vitest';

it('tells typed arrays apart by class, by length and by any element of their view', () => {
  const bytes = Uint8Array.of(1, 2, 1, 2, 1, 3);
  expect(bytes.subarray(0, 2)).toEqual(bytes.subarray(2, 4));
  expect(bytes.subarray(0, 2)).not.toEqual(bytes.subarray(4));
  expect(bytes.subarray(0, 2)).not.toEqual(bytes.subarray(0, 3));
  expect(new Float32Array(2)).not.toEqual(new Int32Array(2));
  expect(Float32Array.of(0)).not.toEqual(Float32Array.of(-0));
});
