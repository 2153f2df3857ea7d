import { type BenchOptions, runSections, type Section } from '../common/sections.ts';
import { butterfly } from './butterfly.ts';
import { homes } from './homes.ts';
import { links } from './links.ts';
import { oneSlowLink } from './one-slow-link.ts';
import { published } from './published.ts';
import { regions } from './regions.ts';
import { relays } from './relays.ts';
import { simulatorAccuracy } from './simulator-accuracy.ts';
import { worlds } from './worlds.ts';

const SECTIONS: readonly Section[] = [
  worlds,
  homes,
  published,
  simulatorAccuracy,
  oneSlowLink,
  relays,
  regions,
  butterfly,
  links,
];

/** Wide-area benchmarks: simulator speed and accuracy, and the effect of links, relays and regions. */
export const network = (options: BenchOptions): Promise<boolean> => runSections('network', SECTIONS, options);
