import { existsSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { type HomeRecord, type HomeTotals, homeRecordSchema, totalsOf } from '../../api/simulate/homes/home-records.ts';
import type { HomesFile } from '../../api/simulate/homes/homes-file.ts';
import { type SiteClock, siteMs } from '../../api/simulate/homes/site-clock.ts';
import { type EnergyInterval, readInterval } from '../../energy/accounting/index.ts';
import { orUndefined } from '../../util/attempt.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { readRebuildable, readStoredText } from '../../util/json-file.ts';
import { parseLog, reportDamage } from '../../util/json-lines.ts';
import type { Say } from '../../util/notices.ts';

/** `homes.json`: the locations and the clock of a run's simulated homes, for the dashboard. */

const storedSchema = z.object({
  clock: z.object({ realStartMs: z.number(), siteStartMs: z.number(), speed: z.number().min(1) }),
  homes: z
    .array(z.object({ name: z.string(), latitudeDeg: z.number(), longitudeDeg: z.number(), timeZone: z.string() }))
    .max(10_000),
});
export type StoredHomes = z.output<typeof storedSchema>;

const FILE = 'homes.json';

export function writeStoredHomes(folder: string, clock: SiteClock, { homes }: HomesFile): void {
  const stored: StoredHomes = {
    clock,
    homes: homes.map(({ name, location: { latitudeDeg, longitudeDeg, timeZone } }) => ({
      name,
      latitudeDeg,
      longitudeDeg,
      timeZone,
    })),
  };
  writeFileAtomic(path.join(folder, FILE), `${JSON.stringify(stored)}\n`);
}

export const hasStoredHomes = (folder: string): boolean => existsSync(path.join(folder, FILE));

/** Undefined for a run without simulated homes, or if the file is damaged: the dashboard then omits the homes. */
export const readStoredHomes = (folder: string): StoredHomes | undefined =>
  readRebuildable(path.join(folder, FILE), storedSchema);

/** Maps real time to the simulated homes' clock. The identity function if the homes are real. */
export function siteClockOf({ folder }: { readonly folder: string }): (atS: number) => number {
  const stored = readStoredHomes(folder);
  return stored === undefined ? (atS) => atS : (atS) => siteMs(stored.clock, atS * 1000) / 1000;
}

const homeNowSchema = z.object({
  atMs: z.number(),
  pvW: z.number(),
  batteryPercent: z.number().nullable(),
  powerW: z.number(),
  state: z.string(),
  reason: z.string(),
  what: z.string(),
});
export type HomeNow = Readonly<z.output<typeof homeNowSchema>>;

/** A simulated home's current state, which it rewrites ten times a second. */
export const readHomeNow = (folder: string, home: string): HomeNow | undefined =>
  readRebuildable(path.join(folder, 'islands', home, 'home.json'), homeNowSchema);

/** A simulated home's activity in 15-minute records. */
export const readHomeRecords = (folder: string, home: string, say?: Say): readonly HomeRecord[] =>
  readLines(folder, home, 'day.jsonl', (line) => homeRecordSchema.parse(JSON.parse(line)), say);

/** A simulated home's energy log. Skips intervals that overlap because the clock was set back. */
export function readHomeIntervals(folder: string, home: string, say?: Say): readonly EnergyInterval[] {
  let untilMs = 0;
  return readLines(folder, home, 'energy.jsonl', readInterval, say).filter(({ startMs, endMs }) => {
    if (startMs < untilMs) return false;
    untilMs = endMs;
    return true;
  });
}

function readLines<Line>(
  folder: string,
  home: string,
  name: string,
  read: (line: string, where: string) => Line,
  say: Say | undefined,
): readonly Line[] {
  const file = path.join(folder, 'islands', home, name);
  const { records, damaged } = parseLog(readStoredText(file) ?? '', (line) => orUndefined(() => read(line, file)));
  // The notice may be shown to a viewer of the run, so it has no path of the host.
  reportDamage(`islands/${home}/${name}`, damaged, "That home's totals are too low.", say);
  return records;
}

/** Each home's training time and energy by source. */
export const totalsOfHomes = (folder: string, { homes }: HomesFile, say?: Say): readonly HomeTotals[] =>
  homes.map(({ name }) => totalsOf(name, readHomeRecords(folder, name, say), readHomeIntervals(folder, name, say)));
