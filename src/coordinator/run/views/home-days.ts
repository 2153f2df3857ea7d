import type { IslandDetail } from '../../../api/schemas/islands.ts';
import type { HomeRecord } from '../../../api/simulate/homes/home-records.ts';
import { readHomeRecords } from '../../run-folder/stored-homes.ts';
import type { IslandHome } from './run-source.ts';

/** The island name becomes part of a file path, so it must be validated. */
const NAME = /^[a-z0-9][a-z0-9-]{0,62}$/;

/** The daily energy data of a home whose log is in the run's folder, or undefined if there is none. */
export function homeOf(folder: string, island: string): IslandHome | undefined {
  if (!NAME.test(island)) return undefined;
  const records = readHomeRecords(folder, island);
  return records.length === 0 ? undefined : { day: records.map(quarterOf), forecast: null, may: [], mode: null };
}

function quarterOf(record: HomeRecord): IslandDetail['day'][number] {
  const { fromMs, toMs, pvW, loadW, batteryPercent, computeWh, importWh, exportWh, intensityGPerKWh, reason } = record;
  const hours = Math.max(1, toMs - fromMs) / 3_600_000;
  return {
    atS: fromMs / 1000,
    sunW: pvW,
    houseW: loadW,
    trainingW: { sun: computeWh.pv / hours, battery: computeWh.battery / hours, grid: computeWh.grid / hours },
    batteryPercent,
    importW: importWh / hours,
    exportW: exportWh / hours,
    intensityGPerKWh: intensityGPerKWh ?? null,
    reason,
  };
}
