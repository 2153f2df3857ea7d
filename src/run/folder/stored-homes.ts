import path from 'node:path';
import { z } from 'zod';
import type { HomesFile } from '../../simulate/homes-file.ts';
import { type SiteClock, siteMs } from '../../simulate/site-clock.ts';
import { writeWhole } from '../../util/files.ts';
import { readJson } from './run-folder.ts';

/** `homes.json`: the simulated homes of a run, as far as its pages need them: where they are, and how their clock goes. */

const keptSchema = z.object({
  clock: z.object({ realStartMs: z.number(), siteStartMs: z.number(), speed: z.number().min(1) }),
  homes: z
    .array(z.object({ name: z.string(), latitudeDeg: z.number(), longitudeDeg: z.number(), timeZone: z.string() }))
    .max(10_000),
});
export type KeptHomes = z.output<typeof keptSchema>;

const FILE = 'homes.json';

export function keepHomes(folder: string, clock: SiteClock, { homes }: HomesFile): void {
  const kept: KeptHomes = {
    clock,
    homes: homes.map(({ name, location: { latitudeDeg, longitudeDeg, timeZone } }) => ({
      name,
      latitudeDeg,
      longitudeDeg,
      timeZone,
    })),
  };
  writeWhole(path.join(folder, FILE), `${JSON.stringify(kept)}\n`);
}

/** Undefined of a run without simulated homes. */
export const readKeptHomes = (folder: string): KeptHomes | undefined =>
  keptSchema.safeParse(readJson(path.join(folder, FILE))).data;

/** What the clock of its homes showed at a moment; the moment itself of a run whose homes are real. */
export function siteClockOf({ folder }: { readonly folder: string }): (atS: number) => number {
  const kept = readKeptHomes(folder);
  return kept === undefined ? (atS) => atS : (atS) => siteMs(kept.clock, atS * 1000) / 1000;
}
