import path from 'node:path';
import { z } from 'zod';
import type { HomesFile } from '../../simulate/homes-file.ts';
import { type SiteClock, siteMs } from '../../simulate/site-clock.ts';
import { writeWhole } from '../../util/files.ts';
import { readJson } from './run-folder.ts';

/** `homes.json`: the locations and the clock of a run's simulated homes, for the dashboard. */

const storedSchema = z.object({
  clock: z.object({ realStartMs: z.number(), siteStartMs: z.number(), speed: z.number().min(1) }),
  homes: z
    .array(z.object({ name: z.string(), latitudeDeg: z.number(), longitudeDeg: z.number(), timeZone: z.string() }))
    .max(10_000),
});
export type KeptHomes = z.output<typeof storedSchema>;

const FILE = 'homes.json';

export function keepHomes(folder: string, clock: SiteClock, { homes }: HomesFile): void {
  const stored: KeptHomes = {
    clock,
    homes: homes.map(({ name, location: { latitudeDeg, longitudeDeg, timeZone } }) => ({
      name,
      latitudeDeg,
      longitudeDeg,
      timeZone,
    })),
  };
  writeWhole(path.join(folder, FILE), `${JSON.stringify(stored)}\n`);
}

/** Undefined for a run without simulated homes. */
export const readKeptHomes = (folder: string): KeptHomes | undefined =>
  storedSchema.safeParse(readJson(path.join(folder, FILE))).data;

/** Maps real time to the simulated homes' clock. The identity function if the homes are real. */
export function siteClockOf({ folder }: { readonly folder: string }): (atS: number) => number {
  const stored = readKeptHomes(folder);
  return stored === undefined ? (atS) => atS : (atS) => siteMs(stored.clock, atS * 1000) / 1000;
}
