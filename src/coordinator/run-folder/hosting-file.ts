import path from 'node:path';
import { z } from 'zod';
import { ERROR_CODES, type ErrorCode } from '../../util/errors.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { readRecord } from '../../util/json-file.ts';

/** `hosting.json`: the stage in which a restarted host restores a run. Only multi-run hosts write this file. */
export const hostingSchema = z.discriminatedUnion('stage', [
  z.object({ stage: z.literal('live') }),
  z.object({ stage: z.literal('paused') }),
  z.object({
    stage: z.literal('failed'),
    code: z.string().refine((code): code is ErrorCode => Object.hasOwn(ERROR_CODES, code)),
    what: z.string(),
    remedy: z.string(),
  }),
  z.object({ stage: z.literal('over') }),
]);
export type Hosting = z.output<typeof hostingSchema>;

/** In a cluster, `copy` is the run's ID in the shared database, and `host` the host that last ran it from here. */
const fileSchema = hostingSchema.and(z.object({ copy: z.string().optional(), host: z.string().optional() }));
type HostingFile = z.output<typeof fileSchema>;

const fileIn = (folder: string): string => path.join(folder, 'hosting.json');

/** @throws HelioError when it cannot be written */
export const writeHosting = (folder: string, hosting: HostingFile): void =>
  writeFileAtomic(fileIn(folder), `${JSON.stringify(hosting)}\n`);

/** @returns undefined for a run that no multi-run host has had @throws DamagedFileError */
export const readHosting = (folder: string): HostingFile | undefined =>
  readRecord(fileIn(folder), fileSchema, 'Restore it from a backup, or delete it and resume the run.');
