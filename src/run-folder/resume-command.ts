import path from 'node:path';
import { unlessDamaged } from '../util/json-file.ts';
import { runArgument } from '../util/run-argument.ts';
import { readHosting } from './hosting-file.ts';
import { hasLocalIslands } from './local-islands.ts';

export function resumeCommand(folder: string): string {
  const hosting = unlessDamaged(() => readHosting(folder));
  // A multi-run host resumes its live runs when it restarts, and knows the others by name.
  if (hosting !== undefined)
    return hosting.stage === 'live' ? 'heliotrope serve' : `heliotrope runs resume ${path.basename(folder)}`;
  // A run with local islands is resumed with `train`, any other with `serve`.
  return `heliotrope ${hasLocalIslands(folder) ? 'train' : 'serve'} --resume ${runArgument(folder)}`;
}

/** The command that makes a run reachable from other machines. */
export const openingCommand = (folder: string): string =>
  `heliotrope serve ${unlessDamaged(() => readHosting(folder)) === undefined ? `--resume ${runArgument(folder)} ` : ''}--host 0.0.0.0`;
