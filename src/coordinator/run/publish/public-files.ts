import { readdirSync } from 'node:fs';
import path from 'node:path';
import type { UploadFile } from '../../../data/hub/upload.ts';
import { isModelFile } from '../../run-folder/model-files.ts';
import { withoutDataHashes } from '../../run-folder/preparation-file.ts';
import { hasTokenizer } from '../checkpoints/checkpoint-card.ts';

/** The allow-list of a published model: weights, configuration, and the tokenizer or the encoding of its inputs. */
export function publicFilesOf(folder: string, card: string): readonly UploadFile[] {
  const isPublic = (name: string): boolean =>
    isModelFile(name) || (name === 'preparation.json' && !hasTokenizer(folder));
  const names = readdirSync(folder).filter(isPublic).toSorted();
  return [
    { name: 'README.md', text: card },
    ...names.map((name) => withoutDataHashes({ name, file: path.join(folder, name) })),
  ];
}
