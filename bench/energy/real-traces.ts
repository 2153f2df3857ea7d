import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { YEAR_HOURS } from '../../src/energy/simulate/fleet.ts';
import { readCity } from '../../test/energy/home/citylearn.ts';
import type { RealTraces } from './simulation/draw-fleet.ts';

/**
 * Reads the `--data` traces: 2024 grid carbon intensity by zone, and the load of fifteen homes. Undefined if both are
 * missing.
 */
export function readRealTraces(folder: string): RealTraces | undefined {
  const grids = path.join(folder, 'electricitymaps/ci_2024_hourly_lifecycle_g_per_kwh.csv');
  const city = path.join(folder, 'citylearn2022');
  const has = [grids, city].filter((file) => existsSync(file));
  if (has.length === 0) {
    console.error(`Found neither ${grids} nor ${city}; using synthetic grids and households.`);
    return undefined;
  }
  return {
    ...(existsSync(grids) ? { averageG: gridsOf(readTable(grids)) } : {}),
    ...(existsSync(city) ? { households: householdsOf(folder) } : {}),
  };
}

interface Table {
  readonly head: readonly string[];
  readonly rows: readonly (readonly string[])[];
}

function readTable(file: string): Table {
  const [head, ...rows] = readFileSync(file, 'utf8')
    .trim()
    .split(/\r?\n/)
    .map((line) => line.split(','));
  return { head: head!, rows };
}

/** Gaps are filled with the previous value. */
function gridsOf({ head, rows }: Table): (zone: string) => Float64Array | undefined {
  return (zone) => {
    const column = head.indexOf(zone);
    if (column === -1) return undefined;
    let last = Number.NaN;
    const values = rows.slice(0, YEAR_HOURS).map((row) => {
      const value = Number.parseFloat(row[column] ?? '');
      if (!Number.isNaN(value)) last = value;
      return last;
    });
    const first = values.find((value) => !Number.isNaN(value)) ?? Number.NaN;
    return Float64Array.from(values, (value) => (Number.isNaN(value) ? first : value));
  };
}

/** The files start at the last hour of July; rotate them to start on January 1. */
function householdsOf(folder: string): readonly Float64Array[] {
  const { head, rows } = readTable(path.join(folder, 'citylearn2022/grid_weather.csv'));
  const january = rows.findIndex((row) => row[head.indexOf('month')] === '1');
  return readCity(folder).homes.map(({ loadW }) => loadW.map((_, i) => loadW[(i + january) % loadW.length]!));
}
