import { rmSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { writeFileAtomic } from '../../../util/files.ts';
import { abbreviatedList, count } from '../../../util/format.ts';
import { readRecord } from '../../../util/json-file.ts';

/** A run's merge workers, in its folder: a resumed run waits for as many, and `status` needs no live coordinator. */

const statusSchema = z.object({
  count: z.int().min(1),
  /** The names of the connected workers, including spares. */
  connected: z.array(z.string()),
  /** Why the worker that left last is gone. */
  lastLoss: z.string().nullable(),
});
export type WorkersStatus = z.output<typeof statusSchema>;

const fileIn = (folder: string): string => path.join(folder, 'merge-workers.json');

/** @returns undefined for a run that merges in its coordinator @throws DamagedFileError */
export const readWorkersStatus = (folder: string): WorkersStatus | undefined =>
  readRecord(fileIn(folder), statusSchema, 'Delete it, and resume the run with --merge-workers N.');

export const writeWorkersStatus = (folder: string, status: WorkersStatus): void =>
  writeFileAtomic(fileIn(folder), `${JSON.stringify(status, null, 2)}\n`);

export const removeWorkersStatus = (folder: string): void => rmSync(fileIn(folder), { force: true });

export function workersLines(run: string, { count: wanted, connected, lastLoss }: WorkersStatus): readonly string[] {
  const spares = connected.length - wanted;
  if (spares >= 0) return [`${count(wanted, 'merge worker')} and ${count(spares, 'spare')}`];
  const names = connected.length === 0 ? '' : ` (${abbreviatedList(connected)})`;
  return [
    `${connected.length} of ${count(wanted, 'merge worker')} connected${names}; merges wait for ${-spares} more`,
    ...(lastLoss === null ? [] : [lastLoss]),
    `to start one, run the command that this prints: heliotrope invite ${run} --role worker`,
  ];
}
