import path from 'node:path';
import { z } from 'zod';
import { readRebuildable, withFields } from '../util/json-file.ts';

/** `costs.json` as the views of an ended run read it. A simulation writes only some of the fields. */
export interface StoredCosts<Machine> {
  readonly startedAt?: string;
  readonly cpuS?: number;
  readonly machines?: readonly (readonly [string, Machine])[];
  readonly traffic?: readonly (readonly [string, { readonly sentBytes: number; readonly receivedBytes: number }])[];
  readonly simulation?: { readonly kind?: unknown } | null;
}

const byIsland = z.array(z.tuple([z.string(), z.object({})])).optional();
const fields = z.object({
  startedAt: z.iso.datetime().optional(),
  cpuS: z.number().optional(),
  machines: byIsland,
  traffic: byIsland,
});

/** Empty if the file is missing or damaged. A resumed run reports the damage, and rebuilds the file from its log. */
export const readStoredCosts = <Machine>(folder: string): StoredCosts<Machine> =>
  readRebuildable(path.join(folder, 'costs.json'), withFields<StoredCosts<Machine>>(fields)) ?? {};
