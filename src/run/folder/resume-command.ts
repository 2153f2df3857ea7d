import { existsSync } from 'node:fs';
import path from 'node:path';
import { readHosting } from './hosting-file.ts';

/** How a run is gone on with: as it was begun. */
export function resumeCommand(folder: string): string {
  const run = path.basename(folder);
  const hosting = readHosting(folder);
  // A host of many goes on with those that were under way when it ended.
  if (hosting !== undefined) return hosting.stage === 'live' ? 'heliotrope serve' : `heliotrope run resume ${run}`;
  // One whose islands are elsewhere is served again, one that was trained here is trained.
  return `heliotrope ${existsSync(path.join(folder, 'islands')) ? 'train' : 'serve'} --resume ${run}`;
}

/** How a run that only this machine reaches is hosted for others, too. */
export const openingCommand = (folder: string): string =>
  `heliotrope serve ${readHosting(folder) === undefined ? `--resume ${path.basename(folder)} ` : ''}--host 0.0.0.0`;
