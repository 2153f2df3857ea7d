import path from 'node:path';
import { z } from 'zod';
import type { UploadFile } from '../../data/hub/upload.ts';
import type { Preparation } from '../../data/loading/preparation.ts';
import { preparationFileText } from '../../data/loading/preparation.ts';
import { readRecord, withFields } from '../../util/json-file.ts';
import { requireKnownFormat } from '../../util/stored-formats.ts';

/** `preparation.json`: how a run turns its data into model inputs. A text run's file lacks the tokenizer. */

const columns = z.array(z.object({ name: z.string(), kind: z.string() }));
const scaling = z.object({ mean: z.array(z.number()), deviation: z.array(z.number()) });
const sha256 = z.string().regex(/^[0-9a-f]{64}$/);
const common = {
  split: z.enum(['stratified', 'by-input', 'grouped', 'independent']).optional(),
  trainingSha256: sha256.optional(),
  validationSha256: sha256.optional(),
};
/** Without these, a resumed run would compute them again, and a saved model would get other inputs. */
const examples = { ...common, scaling, shape: z.array(z.int()), outputs: z.int() };
const preparationSchema = withFields<Preparation>(
  z.discriminatedUnion('kind', [
    z.object({ kind: z.literal('text'), ...common, reader: z.int().optional(), ownReader: z.int().optional() }),
    z.object({
      kind: z.literal('table'),
      ...examples,
      layout: z.object({ features: columns, targets: columns }),
      targetScaling: scaling.optional(),
    }),
    z.object({
      kind: z.literal('classifier'),
      ...examples,
      input: z.object({ kind: z.enum(['text', 'images']), columns: z.array(z.string()) }),
      labels: z.object({ task: z.string(), layout: z.object({ targets: columns }) }),
      targetScaling: scaling.optional(),
    }),
    z.object({
      kind: z.literal('images'),
      ...examples,
      format: z.object({ channels: z.int(), height: z.int(), width: z.int(), classes: z.array(z.string()) }).optional(),
      listing: z.object({ count: z.int(), sha256 }).optional(),
    }),
  ]),
);

/** @returns undefined for external models and the text runs of early versions @throws DamagedFileError */
export function readPreparationFile(folder: string, remedy?: string): Preparation | undefined {
  const file = path.join(folder, 'preparation.json');
  const withoutNumber = (json: unknown): unknown => {
    const { fileFormat, ...preparation } = Object(json);
    requireKnownFormat('preparation', fileFormat, file);
    return preparation;
  };
  return readRecord(file, z.preprocess(withoutNumber, preparationSchema), remedy);
}

/** Only a resume needs these. With them, a recipient who knows the other records could confirm a guess of one. */
const DATA_HASHES: ReadonlySet<string> = new Set(['trainingSha256', 'validationSha256', 'listing']);

/** A model's file as others may receive it. @throws DamagedFileError */
export function withoutDataHashes(file: UploadFile): UploadFile {
  if (file.name !== 'preparation.json' || !('file' in file)) return file;
  const omit = (key: string, value: unknown): unknown => (DATA_HASHES.has(key) ? undefined : value);
  return {
    name: file.name,
    text: preparationFileText(JSON.parse(JSON.stringify(readPreparationFile(path.dirname(file.file)), omit))),
  };
}
