import { z } from 'zod';
import { siteQualitySchema } from '../../coordinator/core/validation/site-quality.ts';
import { islandShareSchema } from '../../coordinator/features/energy/run-energy.ts';
import { engineReportSchema } from '../../exchange/protocol/engine-report.ts';
import { linkQualitySchema } from '../../exchange/protocol/link-quality.ts';
import { islandLocationSchema } from '../../exchange/protocol/location.ts';
import { roleSchema } from '../../exchange/protocol/rl.ts';
import { explainedStatusSchema } from '../../exchange/protocol/status.ts';
import { mode } from './commands.ts';
import { amount, count, known } from './fields.ts';

export const islandSchema = z.object({
  island: z.string(),
  status: z.enum(['joining', 'training', 'away', 'gone']),
  standing: explainedStatusSchema,
  /** The island's platform, device, engine and thread count, its relay, and its role in reinforcement learning. */
  machine: z
    .object({
      host: z.string(),
      device: z.string(),
      engine: engineReportSchema.optional(),
      threads: count,
      relay: z.string().optional(),
      role: roleSchema.optional(),
    })
    .nullable(),
  place: islandLocationSchema.nullable(),
  step: count,
  tokens: count,
  tokensPerS: known,
  /** The island's share of all computed tokens, including those that were never merged. */
  share: amount,
  /** The island's work that is in the model, and its share of the model's tokens. Absent where that is not known. */
  merged: z.object({ steps: count, tokens: count, share: amount }).optional(),
  sentBytes: amount,
  receivedBytes: amount,
  /** Measured bandwidth and latency, while the island is connected. */
  link: linkQualitySchema.optional(),
  /** Seconds spent on each activity since the island joined. */
  timeS: z.object({ compute: amount, exchange: amount, wait: amount, evaluate: amount }),
  energy: islandShareSchema,
});
export type IslandView = z.output<typeof islandSchema>;

/** GET /v1/runs/{run}/islands?search=&status=&sort=&descending=&from=&most= */
export const islandsSchema = z.object({ total: count, islands: z.array(islandSchema) });
export type Islands = z.output<typeof islandsSchema>;
export const ISLAND_SORTS = ['island', 'status', 'tokens', 'tokensPerS', 'energy'] as const;

/** GET /v1/runs/{run}/sites: model quality on each site's examples. Operators see all, owners theirs, viewers none. */
export const siteSchema = siteQualitySchema.extend({ island: z.string() });
export const sitesSchema = z.array(siteSchema);
export type Site = z.output<typeof siteSchema>;

/** GET /v1/runs/{run}/places: published island locations for the map. In columns, because there may be ten thousand. */
export const placesSchema = z.object({
  /** The time at which to draw day and night: now, or the end of the run. Simulated homes use their own clock. */
  atS: amount,
  island: z.array(z.string()),
  status: z.array(z.enum(['joining', 'training', 'away', 'gone'])),
  latitudeDeg: z.array(amount),
  longitudeDeg: z.array(amount),
  /** The number of islands that do not share their location, and so are not on the map. */
  elsewhere: count,
});
export type Places = z.output<typeof placesSchema>;

/** GET /v1/runs/{run}/replay: island status changes in columns, oldest first, on the clock of `places`. */
export const replaySchema = z.object({
  fromS: amount,
  toS: amount,
  islands: z.array(z.string()),
  atS: z.array(amount),
  /** Index into `islands`. */
  island: z.array(count),
  status: placesSchema.shape.status,
});
export type Replay = z.output<typeof replaySchema>;

/** GET /v1/runs/{run}/islands/{island}: 15 minutes of a home's energy log, if readable. In W; sources are positive. */
export const homeQuarterSchema = z.object({
  atS: amount,
  sunW: amount,
  houseW: amount,
  trainingW: z.object({ sun: amount, battery: amount, grid: amount }),
  batteryPercent: known,
  importW: amount,
  exportW: amount,
  intensityGPerKWh: known,
  reason: z.string(),
});
export const islandDetailSchema = islandSchema.extend({
  /** The home's time zone, if known. Its day is shown in local time. */
  timeZone: z.string().optional(),
  day: z.array(homeQuarterSchema),
  /** The run's hourly energy plan for this island: expected solar and grid energy. Null without a plan. */
  forecast: z.object({ startS: amount, sunWh: z.array(amount), gridWh: z.array(amount) }).nullable(),
  may: z.array(z.enum(['pause', 'resume', 'drain', 'mode'])),
  /** The home's energy mode, or null if the host does not know it. */
  mode: mode.nullable(),
});
export type IslandDetail = z.output<typeof islandDetailSchema>;
