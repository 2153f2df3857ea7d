/** Tells from the files in a folder whether it is a run, a model or something else. */
import { existsSync, readdirSync, statSync } from 'node:fs';
import path from 'node:path';

const holdsAny = (folder: string, names: readonly string[]): boolean =>
  names.some((name) => existsSync(path.join(folder, name)));

export const holdsRunOrModel = (folder: string): boolean =>
  holdsAny(folder, ['run.yaml', 'config.json', 'adapter_config.json']);

/** A run that was killed before it wrote its run file, or during its removal, leaves some of these. */
const RUN_TRACES = [
  'run.lock.sqlite',
  'run.sqlite',
  'run.id',
  'secrets.json',
  'hosting.json',
  'metrics.jsonl',
  'summary.json',
];

/** Whether `place` is a file, or a folder with files that no run has written. */
export function holdsOtherFiles(place: string): boolean {
  if (!existsSync(place)) return false;
  if (!statSync(place).isDirectory()) return true;
  return !holdsRunOrModel(place) && !holdsAny(place, RUN_TRACES) && readdirSync(place).length > 0;
}
