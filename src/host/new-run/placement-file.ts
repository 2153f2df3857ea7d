import path from 'node:path';
import { type Placement, placementSchema } from '../../api-schemas/commands.ts';
import { readJson, writeFileAtomic } from '../../util/files.ts';

/** `placement.json`: where the host gets a submitted run's islands. A run with invited islands has no such file. */
const fileIn = (folder: string): string => path.join(folder, 'placement.json');

export const writePlacement = (folder: string, placement: Placement): void =>
  writeFileAtomic(fileIn(folder), `${JSON.stringify(placement)}\n`);

export const readPlacement = (folder: string): Placement | undefined =>
  placementSchema.safeParse(readJson(fileIn(folder))).data;
