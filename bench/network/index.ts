import { type BenchOptions, runSections, type Section } from '../common/sections.ts';
import { oneSlowLink } from './one-slow-link.ts';
import { published } from './published.ts';
import { simulatorAccuracy } from './simulator-accuracy.ts';

const SECTIONS: readonly Section[] = [published, simulatorAccuracy, oneSlowLink];

/** The network simulator: its accuracy against published and real runs, and the effect of one slow link. */
export const network = (options: BenchOptions): Promise<boolean> => runSections('network', SECTIONS, options);
