import { expect, it } from 'vitest';
import { printedErrors } from '../../../src/api/launch/local/printed-errors.ts';

it.each([
  ['the Node island', 'a: joined\nerror HELIO-3002 No space left.\n      Free some space.\n', 'No space left.'],
  ['the Python island', 'joined\nerror HELIO-3002: No space left.\n', 'No space left.'],
])('reads the error code that %s prints', (_, stderr, what) =>
  expect(printedErrors(stderr)).toEqual([{ code: 'HELIO-3002', what }]),
);

it('ignores a code in a notice', () => expect(printedErrors('a: left (HELIO-2002)\n')).toEqual([]));
