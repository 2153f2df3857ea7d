import type { Job } from '../protocol/run-file.ts';
import { HelioError } from '../util/errors.ts';

/**
 * What an island trains on: what the coordinator delivers; all of its owner's own files; or the run's own files, on the disk that it shares with the coordinator
 * (`train` starts such islands, and says itself where they are: no word of a coordinator names a file).
 */
export type DataAccess =
  | { readonly kind: 'delivered' }
  | {
      readonly kind: 'own';
      readonly paths: readonly string[];
      /** Where its owner writes down which questions about them were answered, and how much he lets them say in all. */
      readonly answers?: { readonly file: string; readonly mostEpsilon?: number | undefined };
    }
  | { readonly kind: 'shared'; readonly data: Job['data']; readonly folder: string };

/** The files, folders and globs that a job names; of images a folder, or the images, then their labels. Of a model that only PyTorch knows none. */
export function namedData({ data }: Pick<Job, 'data'>): readonly string[] {
  if ('paths' in data) return data.paths;
  if ('table' in data) return data.table;
  if (!('images' in data)) return [];
  return data.labels === undefined ? [data.images] : [data.images, data.labels];
}

/** The job with other files, in the order of {@link namedData}. */
export function withData(job: Job, files: readonly string[]): Job {
  if ('paths' in job.data) return { ...job, data: { ...job.data, paths: [...files] } };
  if ('table' in job.data) return { ...job, data: { ...job.data, table: [...files] } };
  if (!('images' in job.data)) return job;
  const [images, labels] = files;
  const { labels: _, ...data } = job.data;
  return { ...job, data: { ...data, images: images!, ...(labels === undefined ? {} : { labels }) } };
}

/** The job with the files of an island's owner instead of the run's. */
export function withOwnData(job: Job, paths: readonly string[]): Job {
  if ('images' in job.data && (paths.length < 1 || paths.length > 2)) {
    throw new HelioError(
      'HELIO-1006',
      `The run trains on images, and --data names ${paths.length} paths.`,
      'Name one folder with a subfolder of PNG or JPEG images for each class. For IDX files, give --data twice: the images, then their labels.',
    );
  }
  return withData(job, paths);
}

/** For an island that has no data of its own, in a run whose data stay with their owners. */
export const dataArePrivate = (): HelioError =>
  new HelioError(
    'HELIO-1007',
    "The run's data stay with their owners: each island trains on its own, and this one has none.",
    'Join with files of your own: heliotrope join LINK --data ./my-texts',
  );
