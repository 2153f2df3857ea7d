import path from 'node:path';
import { z } from 'zod';
import type { Placement } from '../../api/schemas/commands.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { readRecord, withFields } from '../../util/json-file.ts';

/** `placement.json`: where the host gets a submitted run's islands. A run with invited islands has no such file. */
const fileIn = (folder: string): string => path.join(folder, 'placement.json');

export const writePlacement = (folder: string, placement: Placement): void =>
  writeFileAtomic(fileIn(folder), `${JSON.stringify(placement)}\n`);

const storedSchema = withFields<Placement>(z.object({ kind: z.enum(['local', 'market']) }));

/** @throws DamagedFileError, which fails the run when it starts */
export const readPlacement = (folder: string): Placement | undefined =>
  readRecord(fileIn(folder), storedSchema, 'Restore it from a backup, or delete it and invite the islands yourself.');
