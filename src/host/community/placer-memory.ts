import { z } from 'zod';
import { orderRequirementsSchema } from '../../market/core/model/terms.ts';
import { orUndefined } from '../../util/attempt.ts';
import type { SqlQuery } from '../failover/tables.ts';

/** The scheduler's statistics of the fleet. They take two weeks to collect, so they are kept in the database. */

/** A finished lease: its offered speed, and its seconds as offered, as trained and as billed. */
const sampleSchema = z.object({
  lease: z.string(),
  atS: z.number(),
  tokensPerS: z.number(),
  promisedS: z.number(),
  trainedS: z.number(),
  billedS: z.number(),
  /** The job's requirements, from which a later offer's speed for it follows. */
  wants: orderRequirementsSchema.optional(),
  accelerator: z.string().nullish(),
  /** Whether the machine left before its job or its hours had ended. */
  wasCut: z.boolean().optional(),
});
export type SpeedSample = z.output<typeof sampleSchema>;

/** Why a machine was benched, how often it had been before, and when it last failed. */
const benchingSchema = z.object({ reason: z.string(), strikes: z.number(), failedS: z.number() });
export type Benching = z.output<typeof benchingSchema>;

const memorySchema = z.object({
  savedS: z.number(),
  /** The recent share of the islands in use. */
  load: z.number().min(0).max(1),
  /** `rates`: hourly, in g/kWh, up to the hour of `savedS`. */
  providers: z.array(
    z.object({
      id: z.string(),
      seenS: z.number(),
      wakeAtS: z.number().optional(),
      rates: z.array(z.number().nullable()),
      samples: z.array(sampleSchema).readonly().default([]),
    }),
  ),
  /** When a job without a deadline was last seen. */
  rushedAtS: z.number().optional(),
  /** The accounts of the jobs whose leases the market still lists. */
  accounts: z.array(z.string()).default([]),
  benchings: z.array(z.tuple([z.string(), benchingSchema])).default([]),
  /** The providers that have each base model. */
  bases: z.array(z.tuple([z.string(), z.array(z.string())])),
});
export type PlacerMemory = z.output<typeof memorySchema>;
export type SavedFleet = Omit<PlacerMemory, 'bases' | 'accounts' | 'benchings'>;

const NAME = 'scheduler';

export async function savePlacerMemory(ask: SqlQuery, memory: PlacerMemory): Promise<void> {
  const upsert = 'ON CONFLICT (name) DO UPDATE SET value = excluded.value';
  await ask(`INSERT INTO helio_community (name, value) VALUES ($1, $2) ${upsert}`, [NAME, JSON.stringify(memory)]);
}

/** @returns undefined if none is stored in this format; the scheduler then starts to learn anew */
export async function loadPlacerMemory(ask: SqlQuery): Promise<PlacerMemory | undefined> {
  const [row] = await ask('SELECT value FROM helio_community WHERE name = $1', [NAME]);
  return row && orUndefined(() => memorySchema.parse(JSON.parse(String(row.value))));
}
