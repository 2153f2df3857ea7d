/**
 * Checks that a run folder holds the model that its summary describes. Safetensors files have no checksum, so the
 * summary has theirs: it is rewritten whenever the weights are, also by earlier versions, and archives include it.
 */
import { existsSync, readdirSync, statSync } from 'node:fs';
import path from 'node:path';
import { HelioError } from '../../util/errors.ts';
import { fileSha256Hex } from '../../util/file-hash.ts';
import { ifDamaged, unlessDamaged } from '../../util/json-file.ts';
import { runArgument } from '../../util/run-argument.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { isModelFile } from './model-files.ts';
import { isRunFolder } from './run-folder.ts';
import { isHosted } from './run-lock.ts';
import { readStoredSummary } from './summary-file.ts';
import { refuseTruncated } from './truncated-files.ts';

const weightNames = (folder: string): readonly string[] =>
  readdirSync(folder).filter((name) => isModelFile(name) && name.endsWith('.safetensors'));

/** The weight files that exist, by their paths in the run folder. */
const weightPaths = (folder: string): readonly string[] =>
  [...weightNames(folder).toSorted(), 'adapter/adapter_model.safetensors'].filter((name) =>
    existsSync(path.join(folder, name)),
  );

/**
 * The SHA-256 of each weight file in hexadecimal, by its path in the run folder.
 * @param known the result of `writeWithChecksums`
 */
export async function weightChecksums(
  folder: string,
  known: ReadonlyMap<string, string> = new Map(),
): Promise<Readonly<Record<string, string>>> {
  const checksums: Record<string, string> = {};
  for (const name of weightPaths(folder)) {
    const file = path.join(folder, name);
    checksums[name] = known.get(file) ?? (await fileSha256Hex(file));
  }
  return checksums;
}

/** By file. A host would otherwise read a whole model for each request. */
const checked = new Map<string, { readonly stamp: string; readonly checksum: Promise<string> }>();

function currentChecksum(file: string): Promise<string> {
  const { ino, size, ctimeNs } = statSync(file, { bigint: true });
  const stamp = [ino, size, ctimeNs].join();
  if (checked.get(file)?.stamp !== stamp) {
    const checksum = fileSha256Hex(file);
    checked.set(file, { stamp, checksum });
    checksum.catch(() => checked.delete(file));
  }
  return checked.get(file)!.checksum;
}

/**
 * Reads all weights of a run. Any other folder passes.
 * @throws HelioError HELIO-3001 if they are not those that the run saved
 */
export async function refuseChangedWeights(folder: string): Promise<void> {
  // A hosted run writes its new weights before its new summary.
  if (!isRunFolder(folder) || isHosted(folder)) return;
  const summary = unlessDamaged(() => readStoredSummary(folder));
  if (summary?.weightsSha256 === undefined) return;
  for (const name of weightPaths(folder))
    if ((await currentChecksum(path.join(folder, name))) !== summary.weightsSha256[name])
      throw new HelioError(
        'HELIO-3001',
        `${path.join(path.basename(folder), name)} does not match its checksum: it was damaged or replaced.`,
        `${repairText(folder, summary.status === 'finished')} If you edited it, remove weightsSha256 from summary.json.`,
      );
}

/**
 * Checks a run's model before it is used.
 * @returns warnings
 * @throws HelioError HELIO-3001 if its weights have changed, HELIO-1006 if they were never trained
 */
export async function checkModel(folder: string): Promise<readonly string[]> {
  await refuseChangedWeights(folder);
  if (!isRunFolder(folder) || isHosted(folder)) return [];
  const warnings: string[] = [];
  const summary = ifDamaged(
    () => readStoredSummary(folder),
    ({ what, remedy }) => void warnings.push(`${what} The model's weights cannot be checked. ${remedy}`),
  );
  if (isSummaryLost(folder))
    warnings.push(
      `${folder} has no summary.json, so the model's weights cannot be checked. Restore it, or resume the run.`,
    );
  if (summary?.status === 'failed')
    warnings.push(
      `This model is from a run that failed. For the reason: \`heliotrope status ${runArgument(folder)}\`.`,
    );
  if (summary?.status === 'interrupted' && summary.steps === 0)
    throw new HelioError(
      'HELIO-1006',
      `${path.basename(folder)} has no trained model, because the run was interrupted before its first merge.`,
      `Train it: \`heliotrope train --resume ${runArgument(folder)}\`.`,
    );
  return warnings.map((warning) => sanitized(warning, 2_000));
}

/**
 * Checks the headers of a run's weight files.
 *
 * @throws HelioError HELIO-3001 if one is empty or truncated, with the command that writes it again
 */
export function refuseDamagedWeights(folder: string): void {
  if (!isRunFolder(folder) || !existsSync(path.join(folder, 'run.id'))) return;
  for (const name of weightPaths(folder))
    try {
      refuseTruncated(path.join(folder, name));
    } catch (error) {
      if (!(error instanceof HelioError)) throw error;
      const isFinished = unlessDamaged(() => readStoredSummary(folder))?.status === 'finished';
      throw new HelioError(error.code, error.what, repairText(folder, isFinished));
    }
}

/** A shared result has no ID, and never had a summary. */
const isSummaryLost = (folder: string): boolean =>
  existsSync(path.join(folder, 'run.id')) &&
  !existsSync(path.join(folder, 'summary.json')) &&
  weightNames(folder).length > 0;

function repairText(folder: string, isFinished: boolean): string {
  const resume = `\`heliotrope train --resume ${runArgument(folder)}\``;
  return isFinished
    ? `To write it again, rename the run's summary.json, and run ${resume}.`
    : `Restore it from a backup, or train the remaining steps with ${resume}.`;
}
