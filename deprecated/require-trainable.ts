import { type LocalTraining, loadTrainable } from '../src/api/train.ts';

/** Checks that built-in islands can train the run, and returns the path of its run file. */
export function requireTrainable(file: string | undefined, options: LocalTraining, runs: string): string {
  const run = loadTrainable(file, options, runs);
  return typeof run === 'string' ? run : run.file;
}
