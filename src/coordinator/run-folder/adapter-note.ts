import { rmSync } from 'node:fs';
import path from 'node:path';
import { writeFileAtomic } from '../../util/files.ts';
import { adapterBaseText } from '../report/saved-model-text.ts';
import { readSummary } from './summary-file.ts';

/**
 * Writes which base a run's adapter suits into a folder with that adapter.
 * @returns the text, or undefined if the run did not quantize its base
 */
export function writeAdapterNote(runFolder: string, adapterFolder: string): string | undefined {
  const merge = readSummary(runFolder)?.adapterMerge;
  const file = path.join(adapterFolder, 'adapter_base.md');
  if (merge === undefined) return void rmSync(file, { force: true });
  const text = adapterBaseText(merge);
  writeFileAtomic(file, `${text}\n`);
  return text;
}
