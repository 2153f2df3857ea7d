import { existsSync } from 'node:fs';
import { type Figure, publish } from '../common/figures.ts';
import { chosen } from '../common/sections.ts';
import { curtail } from './curtail.ts';
import { fedzero } from './fedzero/index.ts';
import { fleet } from './fleet.ts';
import { homes } from './homes.ts';
import { returns } from './returns.ts';
import { schedule } from './schedule.ts';
import type { Section } from './section.ts';
import { signals } from './signals.ts';
import { sun } from './sun.ts';
import { toLoss } from './to-loss/index.ts';
import { training } from './training.ts';
import { waste } from './waste.ts';

const SECTIONS: readonly Section[] = [
  sun,
  homes,
  schedule,
  fleet,
  toLoss,
  fedzero,
  curtail,
  signals,
  waste,
  returns,
  training,
];

/**
 * Energy benchmarks: accuracy against published results, and run time. `only` selects sections; `data` is a folder with
 * real traces.
 */
export async function energy(options: {
  readonly short: boolean;
  readonly json: string | undefined;
  readonly only: readonly string[];
  readonly data: string | undefined;
}): Promise<boolean> {
  const { only, data, json, short } = options;
  const startedAt = new Date();
  const sections = chosen(SECTIONS, only);
  if (sections === undefined) return false;
  if (data !== undefined && !existsSync(data)) {
    console.error(`Folder ${data} does not exist. Pass a folder with real traces to --data, or omit the option.`);
    return false;
  }
  const figures: Figure[] = [];
  for (const section of sections) figures.push(...(await section.figures({ data, short })));
  publish('energy', startedAt, figures, json);
  return true;
}
