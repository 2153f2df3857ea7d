import path from 'node:path';
import { z } from 'zod';
import { explainedStatusSchema } from '../../exchange/protocol/status.ts';
import type { Governor } from '../../island/features/energy/governor.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { readRebuildable } from '../../util/json-file.ts';
import { type PolicyMemory, policyMemorySchema } from '../policy/index.ts';
import type { GridOperatorStatus } from '../sources/grid-operator.ts';
import { islandActivitySchema, isWatched, powerFlowSchema } from './overview/live.ts';

/** Write interval while the status is unchanged, to limit disk writes. */
const WRITE_MS = 60_000;
/** Write interval while the provider's page is open. */
const WATCHED_WRITE_MS = 1_500;

const statusSchema = z.object({
  site: z.string().max(63),
  /** Path of the site file; null if there is none or an older version wrote the status. */
  siteFile: z.string().nullable().default(null),
  /** The id of the island's current run, and the island's name in it. */
  part: z.object({ run: z.string(), island: z.string() }).nullable().default(null),
  atMs: z.number().min(0).max(8.64e15),
  standing: explainedStatusSchema,
  powerW: z.number().min(0).max(1e9),
  /** Number of metered quantities. */
  meters: z.int().min(0).default(0),
  /** Set on a clean exit. A killed process cannot set it. */
  hasEnded: z.boolean().optional(),
  gridOperator: z.object({ isHeard: z.boolean(), problem: z.string().max(2_000).nullable() }).optional(),
  flow: powerFlowSchema.optional(),
  island: islandActivitySchema.optional(),
  machine: z
    .object({
      deviceTemperatureC: z.number().optional(),
      otherGpuUse: z.object({ program: z.string(), atMs: z.number() }).optional(),
    })
    .optional(),
  /** Why the MQTT broker is not connected. */
  mqttProblem: z.string().optional(),
  meterWarnings: z.array(z.string()).readonly().optional(),
});
export type SiteStatus = z.output<typeof statusSchema>;

/** The file is written at least once a minute, so an older one means that the island has exited. */
const RUNNING_MS = 150_000;
export const isRunning = ({ atMs }: Pick<SiteStatus, 'atMs'>, nowMs: number): boolean =>
  Math.abs(nowMs - atMs) < RUNNING_MS;

const statusPath = (folder: string): string => path.join(folder, 'standing.json');

/** The last status written by this machine's island. @returns undefined if the file is missing or corrupt */
export function readSiteStatus(folder: string, say?: (sentence: string) => void): SiteStatus | undefined {
  return readRebuildable(statusPath(folder), statusSchema, say);
}

/** Persists a site's status, for `heliotrope status` and the run's page, and the policy state, for restarts. */
export class SiteStatusFile {
  readonly #folder: string;
  readonly #site: Pick<SiteStatus, 'site' | 'siteFile'>;
  #wroteMs = Number.NEGATIVE_INFINITY;
  #summary = '';

  constructor(folder: string, site: Pick<SiteStatus, 'site' | 'siteFile'>) {
    this.#folder = folder;
    this.#site = site;
  }

  /** @throws HelioError HELIO-3002 to 3004; the next call retries the write */
  write(
    { decision: { standing, powerW }, memory }: Governor,
    now: Pick<SiteStatus, 'meters' | 'part' | 'flow' | 'island' | 'machine' | 'mqttProblem' | 'meterWarnings'> & {
      readonly gridOperator: GridOperatorStatus | undefined;
    },
    nowMs: number,
  ): void {
    const { gridOperator, part, island } = now;
    const summary = `${standing.state} ${standing.reason} ${standing.next?.atS} ${memory.startsMs.join()} ${gridOperator?.problem} ${part?.run} ${part?.island} ${island?.link} ${island?.isTraining} ${island?.awaitsApproval} ${now.meterWarnings?.length}`;
    const intervalMs = isWatched(this.#folder, nowMs) ? WATCHED_WRITE_MS : WRITE_MS;
    if (summary === this.#summary && Math.abs(nowMs - this.#wroteMs) < intervalMs) return;
    const status: SiteStatus = { ...this.#site, ...now, atMs: nowMs, standing, powerW };
    writeFileAtomic(statusPath(this.#folder), `${JSON.stringify(status)}\n`);
    writeFileAtomic(memoryPath(this.#folder), `${JSON.stringify(memory)}\n`);
    this.#summary = summary;
    this.#wroteMs = nowMs;
  }

  /** Records that the island has exited, so that `status` does not report it as training. @throws HelioError as `write` */
  end(nowMs: number): void {
    const last = readSiteStatus(this.#folder);
    if (last !== undefined)
      writeFileAtomic(statusPath(this.#folder), `${JSON.stringify({ ...last, atMs: nowMs, hasEnded: true })}\n`);
  }
}

/** Reads the saved policy state. @returns undefined if it is missing or corrupt; corruption is logged */
export function readMemory(folder: string, say: (sentence: string) => void): PolicyMemory | undefined {
  return readRebuildable(memoryPath(folder), policyMemorySchema, say, 'Start delays and minimum on/off times restart.');
}

const memoryPath = (folder: string): string => path.join(folder, 'memory.json');
