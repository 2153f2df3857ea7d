import { readHomeRecords } from '../../config/homes.ts';
import type { IslandDetail } from '../../report/api-schema.ts';
import type { HomeRecord } from '../../simulate/home-records.ts';
import type { IslandHome } from './run-source.ts';

/** An island's name is a part of a path here. */
const NAME = /^[a-z0-9][a-z0-9-]{0,62}$/;

/** The days of a home whose books are in the run's folder; undefined where there are none. */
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
