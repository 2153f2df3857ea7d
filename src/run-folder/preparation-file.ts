import path from 'node:path';
import { z } from 'zod';
import type { Preparation } from '../data-loading/preparation.ts';
import { readRecord, withFields } from '../util/json-file.ts';

/** `preparation.json`: how a run turns its data into model inputs. A text run's file lacks the tokenizer. */

const columns = z.array(z.object({ name: z.string(), kind: z.string() }));
const preparationSchema = withFields<Preparation>(
  z.discriminatedUnion('kind', [
    z.object({ kind: z.literal('text'), reader: z.int().optional() }),
    z.object({ kind: z.literal('table'), layout: z.object({ features: columns, targets: columns }) }),
    z.object({ kind: z.literal('images') }),
  ]),
);

/** @returns undefined for external models and the text runs of early versions @throws DamagedFileError */
export const readPreparationFile = (folder: string, remedy?: string): Preparation | undefined =>
  readRecord(path.join(folder, 'preparation.json'), preparationSchema, remedy);
