import { describe, expect, it } from 'vitest';
import { leastPossibleG } from '../../../bench/energy/simulation/foresight.ts';
import { runFleet } from '../../../bench/energy/simulation/run-fleet.ts';
import { greedyGreen } from '../../../bench/energy/simulation/strategies.ts';
import { batteryOf, type Home, NO_BATTERY } from '../../../src/energy/home/index.ts';
import { type Fleet, type FleetHome, YEAR_HOURS } from '../../../src/energy/simulate/fleet.ts';

/** A home without solar power, on a grid with 100 g/kWh by day and 500 g/kWh by night. */
const intensity = new Float64Array(YEAR_HOURS).map((_, i) => (i % 24 < 12 ? 100 : 500));
const zone = { name: 'two-faced', averageG: intensity, marginalG: undefined, pricePerKWh: intensity };
const homeOf = (battery: Home['battery'], pvW: (hour: number) => number): FleetHome => ({
  name: 'home',
  zone,
  home: { battery, reserveWh: 0, exportLimitW: 5_000, importLimitW: Number.POSITIVE_INFINITY },
  pvW: new Float64Array(YEAR_HOURS).map((_, i) => pvW(i % 24)),
  loadW: new Float64Array(YEAR_HOURS).fill(300),
  usualLoadW: new Float64Array(24).fill(300),
  usualSurplusWh: new Float64Array(365),
  machineW: 200,
  leastW: 120,
});
const fleetOf = (home: FleetHome): Fleet => ({ startMs: 0, homes: [home], zones: [zone] });

describe('the lower bound on counterfactual emissions', () => {
  it('equals the cleanest hours in a home without PV or battery', () => {
    const fleet = fleetOf(homeOf(NO_BATTERY, () => 0));
    const [half, more] = [leastPossibleG(fleet, 0.5), leastPossibleG(fleet, 0.75)];
    // 4,380 hours of 200 W at 100 g/kWh; beyond them each costs 500.
    expect(half / 87_600).toBeCloseTo(1, 2);
    expect(more / (87_600 + 219_000)).toBeCloseTo(1, 2);
  });

  it('is not beaten by any strategy, also with a battery', () => {
    const fleet = fleetOf(homeOf(batteryOf(4_000, 2_000, 2_000, 0.9), (hour) => (hour > 7 && hour < 16 ? 1_000 : 0)));
    const job = { tokens: 0.5 * 200 * YEAR_HOURS, tokensPerWh: 1 };
    const greedy = runFleet(fleet, job, greedyGreen(0.5));
    const least = leastPossibleG(fleet, 0.5);
    expect(least).toBeGreaterThan(0);
    expect(least).toBeLessThan(greedy.books.counterfactualG);
  });
});
