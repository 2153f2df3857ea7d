import { createHash } from 'node:crypto';
import path from 'node:path';
import { z } from 'zod';
import { isMixture, sourceJobs } from '../../exchange/protocol/run-file/mixture.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../../util/errors.ts';
import { bytesOf } from '../../util/files.ts';
import { readRebuildable } from '../../util/json-file.ts';
import { hubDownloadsFolder } from '../../util/state-folder.ts';
import { type NamedFields, namedFieldsOf } from '../named-fields.ts';

/**
 * Finds the cached row groups of a Hugging Face data set, which config/hub/dataset.ts downloads. The host and the
 * islands that share its disk read them as JSON Lines files. Other islands get their shard delivered.
 */

export const DATASET_SCHEME = 'hf://datasets/';

export const isHubDataset = (named: string): boolean => named.startsWith(DATASET_SCHEME);

/** The pinned name of a job's data set if it is streamed. Its cached files are then only an initial sample. */
export const streamedDatasetOf = ({ data }: Pick<Job, 'data'>): string | undefined =>
  'paths' in data ? data.paths.find((named) => isHubDataset(named) && /[?&]shuffleTokens=/.test(named)) : undefined;

/** Whether the host puts the training rows in order and serves them in blocks (`run/data/dataset-stream.ts`). */
export const isStreamed = (job: Pick<Job, 'data'>): boolean => isMixture(job) || streamedDatasetOf(job) !== undefined;

export const datasetCacheFolder = (): string => path.join(hubDownloadsFolder(process.env), 'datasets');

/** A file name prefix that differs for different `parts`. */
export const cacheKeyOf = (...parts: readonly unknown[]): string =>
  createHash('sha256').update(JSON.stringify(parts)).digest('hex').slice(0, 20);

const manifestSchema = z.array(z.object({ name: z.string(), bytes: z.int(), share: z.number().optional() }));

/** A pinned data set's cached files, in reading order. If streamed, `share` is a file's fraction of the split. */
export type DatasetManifest = z.infer<typeof manifestSchema>;

/** @param pinned a data set's name with its commit and number of row groups */
export const manifestFileOf = (pinned: string, field: NamedFields | undefined): string =>
  path.join(datasetCacheFolder(), `${cacheKeyOf(pinned, field ?? null)}.json`);

const readManifest = (pinned: string, field: NamedFields | undefined): DatasetManifest | undefined =>
  readRebuildable(manifestFileOf(pinned, field), manifestSchema);

/**
 * The estimated fraction of a job's text that its files hold: 1, unless it streams from the Hub. A mixture has the
 * lowest fraction of its sources.
 */
export function cachedShareOf({ data }: Pick<Job, 'data'>): number {
  if (isMixture({ data })) return Math.min(...sourceJobs({ data }).map(cachedShareOf));
  const pinned = streamedDatasetOf({ data });
  const manifest = pinned === undefined ? undefined : readManifest(pinned, namedFieldsOf(data));
  return manifest?.reduce((sum, { share = 0 }) => sum + share, 0) || 1;
}

/** @returns undefined unless all files are cached, with the sizes that they were written with */
export function cachedDatasetFiles(pinned: string, field: NamedFields | undefined): readonly string[] | undefined {
  const manifest = readManifest(pinned, field);
  if (manifest === undefined) return undefined;
  const files = manifest.map(({ name }) => path.join(datasetCacheFolder(), name));
  return files.every((file, index) => bytesOf(file) === manifest[index]!.bytes) ? files : undefined;
}

/** @throws HelioError HELIO-1003 when the data set is not cached */
export function datasetFiles(pinned: string, field: NamedFields | undefined): readonly string[] {
  const files = cachedDatasetFiles(pinned, field);
  if (files !== undefined) return files;
  throw new HelioError(
    'HELIO-1003',
    `The data set ${pinned} is not cached on this machine.`,
    "Only a run file's text data can name a Hub data set. To fetch a run's data again: heliotrope train RUN/run.yaml --dry-run. For --data, download the files with `hf download --repo-type dataset`.",
  );
}
