/**
 * Measured years of solar homes.
 *
 * - The CityLearn Challenge 2022 (github.com/intelligent-environments-lab/CityLearn, MIT): hourly, Fontana, California.
 * - Customer 12 of Ausgrid's solar home electricity data (github.com/pierre-haessig/ausgrid-solar-data, CC BY 4.0):
 *   half-hourly, near Sydney.
 */
import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { localTime } from '../../src/energy/policy/local-time.ts';
import { HOUR_MS } from '../../src/energy/series.ts';
import { type CityHome, readCity } from '../../test/energy/home/citylearn.ts';

export interface Region {
  /** Starts the ids of the region's figures. */
  readonly id: string;
  readonly location: { readonly latitudeDeg: number; readonly longitudeDeg: number; readonly timeZone: string };
  readonly startMs: number;
  readonly rowsPerHour: number;
  readonly homes: readonly CityHome[];
}

export const californiaOf = (folder: string): Region => ({
  id: 'energy.solar-share',
  location: { latitudeDeg: 34.09, longitudeDeg: -117.44, timeZone: 'America/Los_Angeles' },
  // The first row is the last hour of July in Pacific Standard Time.
  startMs: Date.UTC(2016, 7, 1, 7),
  rowsPerHour: 1,
  homes: readCity(folder).homes,
});

const AUSGRID_FILE = 'ausgrid/customer12_2011-2012_30min_kw.csv';
const AUSGRID_PEAK_W = 1_040;
/** The home's panels are scaled to the size of the Californian ones. */
const SCALED_PEAK_W = 4_500;

/** @returns undefined, with a message, if the folder lacks the file */
export function sydneyOf(folder: string): Region | undefined {
  const file = path.join(folder, AUSGRID_FILE);
  if (!existsSync(file)) return void console.error(`solar-share: ${file} does not exist; Sydney is skipped.`);
  const location = { latitudeDeg: -33.87, longitudeDeg: 151.21, timeZone: 'Australia/Sydney' };
  const startMs = Date.parse('2011-07-01T00:00+10:00');
  const rows = readFileSync(file, 'utf8').trim().split('\n').slice(1);
  // The rows follow the wall clock, which is two rows ahead during daylight saving time.
  const year = Array.from({ length: 2 * 8_760 }, (_, i) => {
    const ahead = (localTime(startMs + (i * HOUR_MS) / 2, location.timeZone).minute / 30 - (i % 48) + 48) % 48;
    return rows[i + ahead]!.split(',');
  });
  const home = {
    name: 'customer 12',
    peakW: SCALED_PEAK_W,
    loadW: Float64Array.from(year, ([, loadKW]) => 1000 * Number(loadKW)),
    pvW: Float64Array.from(year, ([, , pvKW]) => (1000 * Number(pvKW) * SCALED_PEAK_W) / AUSGRID_PEAK_W),
  };
  return { id: 'energy.solar-share.sydney', location, startMs, rowsPerHour: 2, homes: [home] };
}
