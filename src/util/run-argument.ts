import path from 'node:path';
import { shellWord } from './platform/shell.ts';

/** How a suggested command names a run. Outside the default runs folder, its name could select another run. */
export function runArgument(folder: string): string {
  const isDefault = path.dirname(path.resolve(folder)) === path.resolve(process.env.HELIOTROPE_RUNS ?? 'runs');
  return shellWord(isDefault ? path.basename(folder) : path.resolve(folder));
}
