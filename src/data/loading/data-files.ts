import path from 'node:path';
import { validationSources } from '../../exchange/protocol/run-file/job.ts';
import { sourceJobs } from '../../exchange/protocol/run-file/mixture.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { namedFieldsOf } from '../named-fields.ts';
import { filesOf } from '../text/corpus-files.ts';
import { allNamedData, type DataAccess, namedData, withOwnData } from './data-access.ts';
import { datasetFiles, isHubDataset } from './hub-dataset-files.ts';
import { downloadPathOf, fetchWebFiles, isWebFile, ownDownloads, webFileOf } from './web-files.ts';

/** Resolves a trusted, local job's data files, expanding globs and folders of text. Images precede their labels. */
export const trustedFiles = (job: Pick<Job, 'data'>, folder: string): readonly string[] =>
  sourceJobs(job).flatMap((source) => resolved(source, namedData(source), folder));

/** Like {@link trustedFiles}, for `data.validation`. */
export const validationFiles = (job: Pick<Job, 'data'>, folder: string): readonly string[] =>
  sourceJobs(job).flatMap((source) => resolved(source, validationSources(source), folder));

const resolved = (job: Pick<Job, 'data'>, entries: readonly string[], folder: string): readonly string[] =>
  entries.flatMap((named) => {
    if (isHubDataset(named)) return datasetFiles(named, namedFieldsOf(job.data));
    if (isWebFile(named)) return [downloadPathOf(webFileOf(named), ownDownloads())];
    return 'paths' in job.data ? filesOf(named, folder) : [path.resolve(folder, named)];
  });

/** Whether an entry of a job's data is a URL or a Hub data set, and so the same from every folder. */
export const isRemoteData = (named: string): boolean => isWebFile(named) || isHubDataset(named);

/** Downloads the files that a job names by URL, unless they are cached. @throws HelioError HELIO-4009 on failure */
export async function downloadJobFiles(job: Pick<Job, 'data'>, say: (sentence: string) => void): Promise<void> {
  const files = allNamedData(job).filter(isWebFile).map(webFileOf);
  if (files.length > 0) await fetchWebFiles(files, { folder: ownDownloads(), mostBytes: MAX_BYTES, say });
}
/** Effectively unlimited: a full disk reports its own error. */
const MAX_BYTES = 1e15;

/** The files that the island's owner named with --data. @throws HelioError HELIO-1003 when they do not exist */
export const ownFiles = (job: Job, { paths }: DataAccess & { readonly kind: 'own' }): readonly string[] =>
  trustedFiles(withOwnData(job, paths), process.cwd());
