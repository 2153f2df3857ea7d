import path from 'node:path';
import { filesOf } from '../../../data/text/corpus-files.ts';
import type { Job } from '../../../protocol/run-file/run-file.ts';
import { type DataAccess, namedData, withOwnData } from '../../core/data-access.ts';
import { datasetFiles, isHubDataset } from './hub-dataset-files.ts';
import { fetchWebFiles, isWebFile, ownDownloads, placeOf, webFileOf } from './web-files.ts';

/** Files of a job that somebody on this machine has written: globs and folders of text are expanded; of images the images, then their labels. */
export const trustedFiles = (job: Pick<Job, 'data'>, folder: string): readonly string[] =>
  namedData(job).flatMap((named) => {
    if (isHubDataset(named)) return datasetFiles(named, 'paths' in job.data ? job.data.field : undefined);
    if (isWebFile(named)) return [placeOf(webFileOf(named), ownDownloads())];
    return 'paths' in job.data ? filesOf(named, folder) : [path.resolve(folder, named)];
  });

/** Whether an entry of a job's data is a URL or a Hub data set, and so the same from every folder. */
export const isRemoteData = (named: string): boolean => isWebFile(named) || isHubDataset(named);

/** What a job names by URL; it is fetched once. @throws HelioError HELIO-4009 when it cannot be */
export async function fetchNamed(job: Pick<Job, 'data'>, say: (sentence: string) => void): Promise<void> {
  const files = namedData(job).filter(isWebFile).map(webFileOf);
  if (files.length > 0) await fetchWebFiles(files, { folder: ownDownloads(), mostBytes: MOST_BYTES, say });
}
/** A disk is full before that, and says so. */
const MOST_BYTES = 1e15;

/**
 * Files of the island's owner.
 *
 * @throws HelioError HELIO-1003 when they are not there
 */
export const ownFiles = (job: Job, { paths }: DataAccess & { readonly kind: 'own' }): readonly string[] =>
  trustedFiles(withOwnData(job, paths), process.cwd());
