import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { onTestFinished } from 'vitest';
import { type EnergyInterval, readInterval } from '../../../src/energy/accounting/index.ts';

export const JUNE_MS = Date.parse('2026-06-10T00:00Z');

export function scratch(): string {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-logs-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  return folder;
}

/** A quarter of an hour on 10 June with 100 Wh from the grid, at 250 gCO2e/kWh. */
export function quarter(index: number): EnergyInterval {
  const origin = { quality: 'assumed', method: 'a test' };
  const none = { pv: 0, battery: 0, grid: 0, unallocated: 0 };
  const startMs = JUNE_MS + index * 900_000;
  const record = {
    ...{ version: 1, part: 'island', name: 'attic', startMs, endMs: startMs + 900_000, zone: 'DE', tokens: 0 },
    ...{ computeWh: { ...none, grid: 100 }, energyOrigin: origin, splitOrigin: origin },
    average: { kind: 'average', scope: 'lifecycle', gPerKWh: 250, zone: 'DE', origin },
    ...{ pvGPerKWh: 41, batteryGPerKWh: 0, marginal: null, contract: null },
    ...{ attributionalG: { ...none, grid: 25 }, marketG: null, quality: 'assumed' },
    counterfactual: {
      ...{ extraImportWh: 100, lostExportWh: 0, usedSpillWh: 0, fromBatteryWh: 0, fromHouseholdWh: 0 },
      ...{ averageG: 25, marginalG: null, lostExportMarginalG: null, storedDebtWh: 0 },
    },
  };
  return readInterval(JSON.stringify(record), 'a test');
}
