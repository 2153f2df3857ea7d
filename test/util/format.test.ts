import { expect, it } from 'vitest';
import { integer } from '../../src/util/format.ts';

it.each([0, -0.2, 7, 999.5, -999, -123_456, 1_234_567.4, 2 ** 53 - 1, 1e21, Number.NaN, Number.POSITIVE_INFINITY])(
  "writes %d as an integer, as Intl's English does",
  (value) => expect(integer(value)).toBe(new Intl.NumberFormat('en-US').format(Math.round(value))),
);
