/** Keeps a run from resuming on other training data than it began with. */

import { createHash } from 'node:crypto';
import { storedJobOf } from '../../coordinator/config/run-file.ts';
import { readPreparationFile } from '../../coordinator/run-folder/preparation-file.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../../util/errors.ts';
import { fileSha256 } from '../../util/file-hash.ts';
import { namedData } from '../loading/data-access.ts';
import { isRemoteData, trustedFiles } from '../loading/data-files.ts';

/**
 * The SHA-256 of a run's training files, in order. Their names do not count, so they may move.
 *
 * @param stored the hash with which a resumed run began; runs of earlier versions have none, and are not checked
 * @param labels of images in class folders, whose files do not contain them
 * @returns undefined for private data, and if every path is a URL or Hub data set, which its name pins
 * @throws HelioError HELIO-1003 if the files have changed
 */
export async function trainingHash(
  job: Job,
  files: readonly string[],
  isNew: boolean,
  stored: string | undefined,
  labels = '',
): Promise<string | undefined> {
  if (isNew ? job.data.private || namedData(job).every(isRemoteData) : stored === undefined) return undefined;
  const current = await hashFiles(files, labels);
  if (isNew || stored === current) return current;
  const named = namedData(job);
  throw new HelioError(
    'HELIO-1003',
    `The training data (${named.slice(0, 3).join(', ')}${named.length > 3 ? ' …' : ''}) have changed since the run began. It would skip or repeat records, and might train on its validation data.`,
    "Restore the files, or start a new run. To continue anyway, delete their trainingSha256 from the run's preparation.json.",
  );
}

async function hashFiles(files: readonly string[], labels = ''): Promise<string> {
  const all = createHash('sha256').update(labels);
  for (const file of files) all.update(await fileSha256(file));
  return all.digest('hex');
}

/** Whether the text or table files of a stored run have changed. Other data are compared only when it resumes. */
export async function hasOtherTrainingData(folder: string): Promise<boolean> {
  const preparation = readPreparationFile(folder);
  const stored = preparation && 'trainingSha256' in preparation ? preparation.trainingSha256 : undefined;
  if (stored === undefined) return false;
  const job = storedJobOf(folder);
  return !('images' in job.data) && stored !== (await hashFiles(trustedFiles(job, folder)));
}
