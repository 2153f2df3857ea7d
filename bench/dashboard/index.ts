import { type BenchOptions, runSections, type Section } from '../common/sections.ts';
import { snapshot, viewers } from './public-run.ts';

const SECTIONS: readonly Section[] = [
  { id: 'viewers', figures: viewers },
  { id: 'snapshot', figures: snapshot },
];

export const dashboard = (options: BenchOptions): Promise<boolean> => runSections('dashboard', SECTIONS, options);
