import { describe, expect, it } from 'vitest';
import { cumulativeEnergy } from '../../../../src/coordinator/run/views/with-homes.ts';
import { type EnergyInterval, readInterval } from '../../../../src/energy/accounting/index.ts';

/** A 15-minute interval of a home's energy log. */
function quarter(startMs: number, computeWh: EnergyInterval['computeWh']): EnergyInterval {
  const none = { pv: 0, battery: 0, grid: 0, unallocated: 0 };
  const flows = {
    extraImportWh: computeWh.grid,
    lostExportWh: computeWh.pv,
    usedSpillWh: 0,
    fromBatteryWh: computeWh.battery,
    fromHouseholdWh: 0,
  };
  const line = {
    version: 1,
    part: 'island',
    name: 'adelaide',
    startMs,
    endMs: startMs + 900_000,
    zone: 'AU-SA',
    tokens: 0,
    computeWh,
    energyOrigin: { quality: 'modelled', method: 'a test' },
    splitOrigin: { quality: 'modelled', method: 'a test' },
    average: {
      kind: 'average',
      scope: 'lifecycle',
      gPerKWh: 250,
      zone: 'AU-SA',
      origin: { quality: 'assumed', method: 'a test' },
    },
    pvGPerKWh: 41,
    batteryGPerKWh: 0,
    marginal: null,
    contract: null,
    attributionalG: { ...none, pv: 0.041 * computeWh.pv, grid: 0.25 * computeWh.grid },
    marketG: null,
    counterfactual: {
      ...flows,
      averageG: 0.25 * computeWh.grid,
      marginalG: null,
      lostExportMarginalG: null,
      storedDebtWh: 0,
    },
    quality: 'assumed',
  };
  return readInterval(JSON.stringify(line), 'a test');
}

describe("a simulated home's cumulative energy", () => {
  const books = [
    quarter(0, { pv: 80, battery: 0, grid: 0, unallocated: 0 }),
    quarter(900_000, { pv: 0, battery: 20, grid: 40, unallocated: 0 }),
  ];

  it('grows linearly within an interval and is exact at its end', () => {
    const sums = cumulativeEnergy(books, [0, 450_000, 900_000, 1_350_000, 1_800_000, 9_000_000]);
    expect(sums.map(({ energyWh }) => energyWh)).toEqual([0, 40, 80, 110, 140, 140]);
    expect(sums.at(-1)).toMatchObject({ sunWh: 80, batteryWh: 20, gridWh: 40 });
    expect(sums.at(-1)!.attributionalG).toBeCloseTo(80 * 0.041 + 40 * 0.25);
  });
});
