import path from 'node:path';
import { joinRejection, totalProgress } from '../../coordinator/core/membership.ts';
import { allIslands } from '../../coordinator/core/roster.ts';
import type { RunState } from '../../coordinator/core/state.ts';
import { readJson, writeFileAtomic } from '../../util/files.ts';

/** The public keys that may download a run's result. They are in a file because the coordinator has ended by then. */
const fileIn = (folder: string): string => path.join(folder, 'recipients.json');

/** Records the islands that joined, except those that were banned or removed, or that only reviewed the run. */
export function writeRecipients(folder: string, state: RunState): void {
  const keys = allIslands(state.islands)
    .filter(({ name, key }) => key !== '' && joinRejection(state, { island: name, key, invitation: null }) === null)
    .filter((island) => island.left !== 'reviewed' || island.status !== 'gone' || totalProgress(island) !== null)
    .map(({ key }) => key);
  writeFileAtomic(fileIn(folder), `${JSON.stringify([...new Set(keys)])}\n`);
}

/** Undefined for a run that has not ended, or whose data are not private. */
export function readRecipients(folder: string): readonly string[] | undefined {
  const keys = readJson<readonly string[]>(fileIn(folder));
  return Array.isArray(keys) ? keys : undefined;
}
