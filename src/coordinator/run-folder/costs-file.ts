import path from 'node:path';
import { z } from 'zod';
import { engineReportSchema } from '../../exchange/protocol/engine-report.ts';
import { islandLocationSchema } from '../../exchange/protocol/location.ts';
import { publicProfileSchema } from '../../exchange/protocol/public-profile.ts';
import { roleSchema } from '../../exchange/protocol/rl.ts';
import { readOrSetAside, readRebuildable, withFields } from '../../util/json-file.ts';

/** `costs.json` as the views of an ended run read it. A simulation writes only some of the fields. */
export interface StoredCosts<Machine> {
  readonly startedAt?: string;
  readonly cpuS?: number;
  readonly machines?: readonly (readonly [string, Machine])[];
  readonly traffic?: readonly (readonly [string, { readonly sentBytes: number; readonly receivedBytes: number }])[];
  readonly simulation?: { readonly kind?: unknown } | null;
}

const amount = z.number().nonnegative();
const trafficSchema = z.object({ sentBytes: amount, receivedBytes: amount });
const costsSchema = z.object({
  startedAt: z.iso.datetime(),
  wallS: amount,
  cpuS: amount,
  traffic: z.array(z.tuple([z.string(), trafficSchema])),
  otherTraffic: trafficSchema.default({ sentBytes: 0, receivedBytes: 0 }),
  initialBytes: z.array(z.tuple([z.string(), amount])).default([]),
  machines: z
    .array(
      z.tuple([
        z.string(),
        z.object({
          host: z.enum(['process', 'tab', 'cluster']),
          device: z.string(),
          engine: engineReportSchema.optional(),
          threads: z.int(),
          place: islandLocationSchema.optional(),
          publicProfile: publicProfileSchema.optional(),
          relay: z.string().optional(),
          role: roleSchema.optional(),
        }),
      ]),
    )
    .default([]),
});

export const costsFileIn = (folder: string): string => path.join(folder, 'costs.json');

/** Empty if the file is missing or damaged. A resumed run reports the damage. */
export const readStoredCosts = <Machine>(folder: string): StoredCosts<Machine> =>
  readRebuildable(costsFileIn(folder), withFields<StoredCosts<Machine>>(costsSchema.partial())) ?? {};

/**
 * The totals that a host continues from.
 * @returns undefined if the file is missing, or damaged and now renamed
 * @throws DamagedFileError if it cannot be read
 */
export const readCostsToResume = (
  folder: string,
  say: (sentence: string) => void,
): z.output<typeof costsSchema> | undefined =>
  readOrSetAside(
    costsFileIn(folder),
    costsSchema,
    say,
    "The run's earlier time and traffic are estimated from its log.",
  );
