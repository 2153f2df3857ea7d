import { expect, it } from 'vitest';
import { priceForMicro, pricesSchema, usualPriceMicro } from '../../src/market/core/matching/pricing.ts';

const prices = (more: object) => pricesSchema.parse({ hour: 0.1, ...more });

it('the hourly price is margin plus wear and electricity, and at least the floor', () => {
  const night = { powerW: 500, sunShare: 0 };
  expect(usualPriceMicro(prices({}), night)).toBe(100_000);
  const power = { wear: 0.02, gridKWh: 0.4, sunKWh: 0.08 };
  expect(usualPriceMicro(prices(power), night)).toBe(320_000);
  // Solar power makes this hour cheaper.
  expect(usualPriceMicro(prices(power), { powerW: 500, sunShare: 1 })).toBe(160_000);
  expect(usualPriceMicro(prices({ floor: 0.5 }), night)).toBe(500_000);
});

it('the price rises with utilization and with low trust in the tenant', () => {
  const rules = prices({ busy: 3, doubtful: 2 });
  expect(priceForMicro(rules, 100_000, { rented: 0, trust: 1 })).toBe(100_000);
  expect(priceForMicro(rules, 100_000, { rented: 0.5, trust: 1 })).toBe(200_000);
  expect(priceForMicro(rules, 100_000, { rented: 0, trust: 0.5 })).toBe(150_000);
  expect(priceForMicro(prices({}), 100_000, { rented: 1, trust: 0 })).toBe(100_000);
});
