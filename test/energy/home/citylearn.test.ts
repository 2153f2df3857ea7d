import { describe, expect, test } from 'vitest';
import { FOUND_BEFORE, outcomeOf, RULES, readCity, SETTINGS } from './citylearn.ts';

const folder = process.env.HELIOTROPE_ENERGY_DATA;

/** Expected values come from an independent simulation of the same homes, battery and rules, rounded to integers. */
describe.skipIf(folder === undefined)('fifteen real homes over a year (HELIOTROPE_ENERGY_DATA)', () => {
  const cases = SETTINGS.flatMap((setting) => RULES.map((rule) => [setting.words, rule, setting] as const));
  test.each(cases)('%s, %s: extra grid import caused by compute, and its emissions', (_, rule, setting) => {
    const { duty, extraImport, counterfactualGPerKWh, attributionalGPerKWh, report } = outcomeOf(
      readCity(folder!),
      setting,
      rule,
    );
    const [dutyPercent, importPercent, gPerKWh] = FOUND_BEFORE[setting.id][rule];
    expect(Math.round(duty * 100)).toBe(dutyPercent);
    expect(Math.round(extraImport * 100)).toBe(importPercent);
    expect(Math.abs(counterfactualGPerKWh - gPerKWh)).toBeLessThan(1);
    if (rule === 'surplus') expect(attributionalGPerKWh).toBeCloseTo(41);
    expect(report.quality).toBe('modelled');
  });
});
