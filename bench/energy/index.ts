import { existsSync } from 'node:fs';
import { type BenchOptions, runSections, type Section } from '../common/sections.ts';
import { curtail } from './curtail.ts';
import { fedzero } from './fedzero/index.ts';
import { homes } from './homes.ts';
import { marginal } from './marginal/index.ts';
import { schedule } from './schedule.ts';
import { signals } from './signals.ts';
import { solarShare } from './solar-share.ts';
import { sun } from './sun.ts';
import { waste } from './waste.ts';

const SECTIONS: readonly Section[] = [sun, homes, solarShare, schedule, marginal, fedzero, curtail, signals, waste];

/** Energy benchmarks: emissions in simulated homes, accuracy against published results, and run time. */
export async function energy(options: BenchOptions): Promise<boolean> {
  const { data } = options;
  if (data === undefined || existsSync(data)) return runSections('energy', SECTIONS, options);
  console.error(`Folder ${data} does not exist. Pass a folder with real traces to --data, or omit the option.`);
  return false;
}
