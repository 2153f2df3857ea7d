import { z } from 'zod';
import { readRecord } from '../../util/json-file.ts';

/** A Hugging Face configuration file that Heliotrope wrote. @returns undefined if missing @throws DamagedFileError */
export const readConfigFile = (file: string): Readonly<Record<string, unknown>> | undefined =>
  readRecord(file, z.looseObject({}));
