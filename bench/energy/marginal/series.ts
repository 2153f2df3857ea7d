import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';

export const STEP_S = 300;
export const DAY_STEPS = 288;
const FILE = 'sgip_moer_2019-2021_5min_g_per_kwh.csv';

/** Marginal emission rates in steps of five minutes. */
export interface Rates {
  readonly startS: number;
  /** [zone][step], g/kWh. */
  readonly zones: readonly Float64Array[];
}

/** @returns undefined if neither the folder nor its subfolder `marginal` has the file @throws Error for a bad row */
export function readRates(folder: string): Rates | undefined {
  const file = [path.join(folder, FILE), path.join(folder, 'marginal', FILE)].find((each) => existsSync(each));
  if (file === undefined) return undefined;
  const [head = [], ...rows] = readFileSync(file, 'utf8')
    .trim()
    .split(/\r?\n/)
    .map((line) => line.split(','));
  const startS = Date.parse(rows[0]?.[0] ?? '') / 1000;
  const zones = head.slice(1).map(() => new Float64Array(rows.length));
  for (const [step, [time, ...cells]] of rows.entries()) {
    const values = zones.map((_, zone) => Number.parseFloat(cells[zone] ?? ''));
    if (Date.parse(time!) !== 1000 * (startS + step * STEP_S) || !values.every((value) => value >= 0))
      throw new Error(
        `${file}, line ${step + 2}: expected a time five minutes later, and a rate in g/kWh for each zone.`,
      );
    for (const [zone, value] of values.entries()) zones[zone]![step] = value;
  }
  return { startS, zones };
}

export const MISSING = `needs ${FILE} in the folder of --data; docs/results/community.md says where to get it`;

/** The zones' mean rate in one step. */
export const meanAt = ({ zones }: Rates, step: number): number =>
  zones.reduce((sum, rates) => sum + rates[step]!, 0) / zones.length;
