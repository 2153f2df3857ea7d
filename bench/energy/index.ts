import { existsSync } from 'node:fs';
import { type BenchOptions, runSections, type Section } from '../common/sections.ts';
import { marginal } from './marginal/index.ts';
import { solarShare } from './solar-share.ts';
import { waste } from './waste.ts';

const SECTIONS: readonly Section[] = [solarShare, marginal, waste];

/** Energy benchmarks: the grid share, marginal emissions and curtailed power of simulated homes. */
export async function energy(options: BenchOptions): Promise<boolean> {
  const { data } = options;
  if (data === undefined || existsSync(data)) return runSections('energy', SECTIONS, options);
  console.error(`Folder ${data} does not exist. Pass a folder with real traces to --data, or omit the option.`);
  return false;
}
