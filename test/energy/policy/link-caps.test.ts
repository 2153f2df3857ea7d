import { expect, it } from 'vitest';
import { linkCapsAt, lowerCaps, NO_CAPS, policySchema } from '../../../src/energy/policy/index.ts';

const policy = policySchema.parse({
  link: {
    maxUpMbitPerS: 20,
    hours: [
      { from: '08:00', to: '22:00', maxUpMbitPerS: 1 },
      { from: '21:00', to: '06:00', maxUpMbitPerS: 5, maxDownMbitPerS: 50 },
    ],
  },
});
const at = (time: string) => linkCapsAt(policy, Date.parse(`2026-06-15T${time}:00+02:00`), 'Europe/Berlin');

it('bandwidth limits follow local time, also past midnight, and the lowest applies where windows overlap', () => {
  expect(at('07:00')).toEqual({ upBitsPerS: 20e6, downBitsPerS: null });
  expect(at('08:00')).toEqual({ upBitsPerS: 1e6, downBitsPerS: null });
  expect(at('21:30')).toEqual({ upBitsPerS: 1e6, downBitsPerS: 50e6 });
  expect(at('01:00')).toEqual({ upBitsPerS: 5e6, downBitsPerS: 50e6 });
  expect(linkCapsAt(policySchema.parse({}), 0, 'UTC')).toEqual(NO_CAPS);
});

it('the lower of two limits applies, and null means unlimited', () => {
  const [some, others] = [
    { upBitsPerS: 1e6, downBitsPerS: null },
    { upBitsPerS: 2e6, downBitsPerS: 3e6 },
  ];
  expect(lowerCaps(some, others)).toEqual({ upBitsPerS: 1e6, downBitsPerS: 3e6 });
  expect(lowerCaps(others, NO_CAPS)).toEqual(others);
});

it.each([0, -1, 0.01])('rejects a limit of %d Mbit/s as too low to transfer a model', (maxUpMbitPerS) => {
  expect(policySchema.safeParse({ link: { maxUpMbitPerS } }).success).toBe(false);
});
