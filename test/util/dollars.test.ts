import { expect, it } from 'vitest';
import { dollars } from '../../src/util/dollars.ts';

it.each([
  [2_692_753.4, '$2,692,753'],
  [26.4, '$26.40'],
  [0.43, '$0.43'],
  [0.0031, '$0.0031'],
  [0, '$0'],
])('formats %d dollars with a suitable precision', (amount, text) => {
  expect(dollars(amount)).toBe(text);
});
