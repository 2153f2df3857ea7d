import { existsSync } from 'node:fs';
import { type BenchOptions, runSections, type Section } from '../common/sections.ts';
import { curtail } from './curtail.ts';
import { fedzero } from './fedzero/index.ts';
import { fleet } from './fleet.ts';
import { homes } from './homes.ts';
import { scalingEfficiency } from './scaling-efficiency.ts';
import { schedule } from './schedule.ts';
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
  scalingEfficiency,
  training,
];

/** Energy benchmarks: emissions in simulated homes, accuracy against published results, and run time. */
export async function energy(options: BenchOptions): Promise<boolean> {
  const { data } = options;
  if (data === undefined || existsSync(data)) return runSections('energy', SECTIONS, options);
  console.error(`Folder ${data} does not exist. Pass a folder with real traces to --data, or omit the option.`);
  return false;
}
