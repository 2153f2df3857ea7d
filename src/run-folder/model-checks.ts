/**
 * Checks that a run folder holds the model that its summary describes. Safetensors files have no checksum, so the
 * summary has theirs: it is rewritten whenever the weights are, also by earlier versions, and archives include it.
 */
import { existsSync, readdirSync } from 'node:fs';
import path from 'node:path';
import { fileSha256 } from '../util/file-hash.ts';
import { ifDamaged } from '../util/json-file.ts';
import { shellWord } from '../util/platform/shell.ts';
import { sanitized } from '../util/terminal-text.ts';
import { isModelFile } from './model-files.ts';
import { isRunFolder } from './run-folder.ts';
import { isHosted } from './run-lock.ts';
import { readStoredSummary } from './summary-file.ts';

/** The SHA-256 of each weight file in hexadecimal, by its path in the run folder. */
export async function weightChecksums(folder: string): Promise<Readonly<Record<string, string>>> {
  const names = readdirSync(folder).filter((name) => isModelFile(name) && name.endsWith('.safetensors'));
  const checksums: Record<string, string> = {};
  for (const name of [...names.toSorted(), 'adapter/adapter_model.safetensors']) {
    const file = path.join(folder, name);
    if (existsSync(file)) checksums[name] = (await fileSha256(file)).toString('hex');
  }
  return checksums;
}

/**
 * What to tell a user before a run's model is used. Reads all of its weights. Changed weights are not an error,
 * because the user may have edited them on purpose.
 */
export async function modelWarnings(folder: string): Promise<readonly string[]> {
  // A hosted run writes its new weights before its new summary.
  if (!isRunFolder(folder) || isHosted(folder)) return [];
  const warnings: string[] = [];
  const summary = ifDamaged(
    () => readStoredSummary(folder),
    ({ what, remedy }) => void warnings.push(`${what} The model's weights cannot be checked. ${remedy}`),
  );
  if (summary?.status === 'failed')
    warnings.push(`This model is from a run that failed. For the reason: \`heliotrope status ${shellWord(folder)}\`.`);
  const saved = summary?.weightsSha256;
  const current = saved === undefined ? {} : await weightChecksums(folder);
  for (const name of Object.keys(current).filter((each) => current[each] !== saved?.[each]))
    warnings.push(
      `${path.join(folder, name)} does not match its checksum: it was damaged or replaced, and the run's figures do not describe it. To write it again, rename summary.json in ${folder}, and run \`heliotrope train --resume ${shellWord(folder)}\`.`,
    );
  return warnings.map((warning) => sanitized(warning, 2_000));
}
