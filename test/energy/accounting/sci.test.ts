import { expect, test } from 'vitest';
import {
  networkEnergy,
  SUSTAINABLE_WEB_DESIGN,
  softwareCarbonIntensity,
} from '../../../src/energy/accounting/index.ts';
import { embodiedG } from '../../../src/energy/accounting/sci.ts';

test('embodied: 1000 kg over 4 years are 28.5 g an hour (Green Software Foundation, SCI specification)', () => {
  const hour = { totalG: 1_000_000, lifeHours: 4 * 365.25 * 24, reservedHours: 1, share: 1 };
  expect(embodiedG(hour)).toBeCloseTo(28.5, 1);
  expect(embodiedG({ ...hour, share: 0.5 })).toBeCloseTo(14.26, 2);
});

test('SCI is (O + M) per R', () => {
  expect(softwareCarbonIntensity(90, 10, 1e9, 'training token').gPerUnit).toBe(1e-7);
});

test('invalid input is rejected', () => {
  const hour = { totalG: 1, lifeHours: 1, reservedHours: 1, share: 1 };
  expect(() => embodiedG({ ...hour, reservedHours: 2 })).toThrow('2 of 1 hours');
  expect(() => embodiedG({ ...hour, totalG: -1 })).toThrow('-1 g');
  expect(() => softwareCarbonIntensity(1, 0, 0, 'token')).toThrow('over 0 token');
  expect(() => networkEnergy(-1, SUSTAINABLE_WEB_DESIGN)).toThrow('-1 bytes');
});

test('network energy names its assumption', () => {
  expect(networkEnergy(2e9, SUSTAINABLE_WEB_DESIGN)).toMatchObject({ wh: 118, origin: { quality: 'assumed' } });
  expect(networkEnergy(2e9, SUSTAINABLE_WEB_DESIGN).origin.method).toContain('59 Wh/GB: Sustainable Web Design');
});
