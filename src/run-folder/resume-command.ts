import path from 'node:path';
import { unlessDamaged } from '../util/json-file.ts';
import { readHosting } from './hosting-file.ts';
import { hasLocalIslands } from './local-islands.ts';

export function resumeCommand(folder: string): string {
  const run = path.basename(folder);
  const hosting = unlessDamaged(() => readHosting(folder));
  // A multi-run host resumes its live runs when it restarts.
  if (hosting !== undefined) return hosting.stage === 'live' ? 'heliotrope serve' : `heliotrope runs resume ${run}`;
  // A run with local islands is resumed with `train`, any other with `serve`.
  return `heliotrope ${hasLocalIslands(folder) ? 'train' : 'serve'} --resume ${run}`;
}

/** The command that makes a run reachable from other machines. */
export const openingCommand = (folder: string): string =>
  `heliotrope serve ${unlessDamaged(() => readHosting(folder)) === undefined ? `--resume ${path.basename(folder)} ` : ''}--host 0.0.0.0`;
