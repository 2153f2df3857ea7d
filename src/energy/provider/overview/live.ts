/** A home's current state: its power flows and the state of its island. */
import { readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { engineReportSchema } from '../../../exchange/protocol/engine-report.ts';
import { orUndefined } from '../../../util/attempt.ts';
import type { Quantity } from '../../meters/index.ts';
import type { SiteNow } from '../../policy/index.ts';

const flowSchema = z.object({ powerW: z.number(), isMeasured: z.boolean() });

/** Null means unknown. Grid import and battery discharge are positive. `home` excludes training. */
export const powerFlowSchema = z.object({
  solar: flowSchema.nullable(),
  grid: flowSchema.nullable(),
  battery: flowSchema.nullable(),
  home: flowSchema.nullable(),
  training: flowSchema,
  batteryPercent: z.number().nullable(),
  isChargeEstimated: z.boolean().optional(),
});
export type PowerFlow = z.output<typeof powerFlowSchema>;

export const islandActivitySchema = z.object({
  link: z.enum(['lost', 'joining', 'joined']),
  /** Whether the run has work for the island. The energy policy may still pause it. */
  isTraining: z.boolean(),
  engine: engineReportSchema.optional(),
  /** The island's position in the run, and the smoothed time of its steps; 0 before the first. */
  progress: z.object({ step: z.number(), stepMs: z.number() }).optional(),
  isRunPaused: z.boolean().optional(),
  awaitsApproval: z.boolean().optional(),
  /** Whether the engine has freed its memory, and what delays its start. */
  isSuspended: z.boolean().optional(),
  obstacle: z.string().optional(),
});
export type IslandActivity = z.output<typeof islandActivitySchema>;

/** Completes a site's readings with the power balance: solar + grid + battery = home + training. */
export function powerFlowOf(
  { power, batteryPercent, estimatedBattery, machine }: SiteNow,
  isTraining: boolean,
  isMeasured: (quantity: Quantity) => boolean,
): PowerFlow {
  const { pvW, gridW, batteryW = estimatedBattery?.powerW, loadW, computeW } = power;
  const trainingW = isTraining ? computeW : 0;
  const flow = (powerW: number | undefined, quantity: Quantity): PowerFlow['solar'] =>
    powerW === undefined ? null : { powerW: Math.round(powerW), isMeasured: isMeasured(quantity) };
  const suppliedW = pvW === undefined ? undefined : pvW + (batteryW ?? 0);
  // While the machine does not train, its power is part of the household's. The battery's estimate counts idle
  // power as included in it.
  const isIncluded = estimatedBattery !== undefined && computeW <= machine.idleW;
  const ownHomeW = loadW === undefined ? undefined : loadW + (isIncluded ? 0 : computeW - trainingW);
  const homeW = gridW === undefined || suppliedW === undefined ? ownHomeW : Math.max(0, suppliedW + gridW - trainingW);
  const balanceW = homeW === undefined || suppliedW === undefined ? undefined : homeW + trainingW - suppliedW;
  return {
    solar: flow(pvW, 'pv-power'),
    grid: flow(gridW ?? balanceW, 'grid-power'),
    battery: flow(batteryW, 'battery-power'),
    home: flow(homeW, gridW !== undefined && isMeasured('pv-power') ? 'grid-power' : 'load-power'),
    training: { powerW: Math.round(trainingW), isMeasured: !isTraining || isMeasured('compute-power') },
    batteryPercent: batteryPercent ?? estimatedBattery?.percent ?? null,
    ...(batteryPercent === undefined && estimatedBattery !== undefined && { isChargeEstimated: true }),
  };
}

const isWrittenWithin = (file: string, ageMs: number, nowMs: number): boolean =>
  Math.abs(nowMs - (orUndefined(() => statSync(file).mtimeMs) ?? 0)) < ageMs;

const WATCH_MS = 10_000;
const watchFile = (folder: string): string => path.join(folder, 'watched');

/** Asks the island to save its status every few seconds instead of every minute, for the next ten seconds. */
export const markWatched = (folder: string): void => void orUndefined(() => writeFileSync(watchFile(folder), ''));

export const isWatched = (folder: string, nowMs: number): boolean =>
  isWrittenWithin(watchFile(folder), WATCH_MS, nowMs);

const OFFERED_MS = 60_000;
const offeredFile = (folder: string): string => path.join(folder, 'offered');

const marketProblemSchema = z.object({ what: z.string(), isUnreachable: z.boolean() });
export type MarketProblem = z.output<typeof marketProblemSchema>;

/**
 * Records that `provide --market` is running. The mark expires after a minute, in case that process is killed.
 * @param problem why its requests to the market fail
 */
export const markOffered = (folder: string, problem?: MarketProblem): void =>
  void orUndefined(() => writeFileSync(offeredFile(folder), problem === undefined ? '' : JSON.stringify(problem)));

export const unmarkOffered = (folder: string): void => void orUndefined(() => rmSync(offeredFile(folder)));

export const isOffered = (folder: string, nowMs: number): boolean =>
  isWrittenWithin(offeredFile(folder), OFFERED_MS, nowMs);

/** Why the requests of a running `provide --market` fail; undefined if they do not. */
export const marketProblemOf = (folder: string, nowMs: number): MarketProblem | undefined =>
  isOffered(folder, nowMs)
    ? orUndefined(() => marketProblemSchema.parse(JSON.parse(readFileSync(offeredFile(folder), 'utf8'))))
    : undefined;
