import { type BenchOptions, runSections, type Section } from '../common/sections.ts';
import { startUpFigures } from './start-up.ts';

const SECTIONS: readonly Section[] = [{ id: 'start-up', figures: startUpFigures }];

export const data = (options: BenchOptions): Promise<boolean> => runSections('data', SECTIONS, options);
