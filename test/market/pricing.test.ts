import { expect, it } from 'vitest';
import { priceForMicro, pricesSchema, usualPriceMicro } from '../../src/market/core/matching/pricing.ts';

const prices = (more: object) => pricesSchema.parse({ hour: 0.1, ...more });

it('an hour costs what it has to leave, with wear and power, and never less than the floor', () => {
  const night = { powerW: 500, sunShare: 0 };
  expect(usualPriceMicro(prices({}), night)).toBe(100_000);
  const power = { wear: 0.02, gridKWh: 0.4, sunKWh: 0.08 };
  expect(usualPriceMicro(prices(power), night)).toBe(320_000);
  // The sun of this hour makes it cheaper.
  expect(usualPriceMicro(prices(power), { powerW: 500, sunShare: 1 })).toBe(160_000);
  expect(usualPriceMicro(prices({ floor: 0.5 }), night)).toBe(500_000);
});

it('an order pays more where islands are scarce, and where its tenant broke his word', () => {
  const rules = prices({ busy: 3, doubtful: 2 });
  expect(priceForMicro(rules, 100_000, { rented: 0, trust: 1 })).toBe(100_000);
  expect(priceForMicro(rules, 100_000, { rented: 0.5, trust: 1 })).toBe(200_000);
  expect(priceForMicro(rules, 100_000, { rented: 0, trust: 0.5 })).toBe(150_000);
  expect(priceForMicro(prices({}), 100_000, { rented: 1, trust: 0 })).toBe(100_000);
});
