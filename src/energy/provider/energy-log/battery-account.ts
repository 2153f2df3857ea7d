/** The account of the home's battery between processes. Without it, a restart would turn its solar charge into grid power. */

import path from 'node:path';
import { z } from 'zod';
import { writeFileAtomic } from '../../../util/files.ts';
import { readRebuildable } from '../../../util/json-file.ts';
import type { HomeAccount } from '../../accounting/index.ts';

const charge = z.object({ energyWh: z.number().min(0) });
const savedSchema = z.object({
  atMs: z.number(),
  capacityWh: z.number(),
  account: z.object({ actual: charge, shadow: charge, stored: charge.extend({ grams: z.number().min(0) }) }),
});

export interface SavedBattery {
  readonly atMs: number;
  readonly capacityWh: number;
  readonly account: HomeAccount;
}

const fileOf = (siteFolder: string): string => path.join(siteFolder, 'energy', 'battery.json');

export const readBatteryAccount = (siteFolder: string, say?: (notice: string) => void): SavedBattery | undefined =>
  readRebuildable(fileOf(siteFolder), savedSchema, say);

/** @throws file system errors */
export function saveBatteryAccount(siteFolder: string, saved: SavedBattery | undefined): void {
  if (saved !== undefined) writeFileAtomic(fileOf(siteFolder), JSON.stringify(saved));
}
