import { validationSources } from '../../exchange/protocol/run-file/job.ts';
import { isMixture, sourceJobs, type TextData, withSourceJobs } from '../../exchange/protocol/run-file/mixture.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../../util/errors.ts';

/**
 * Where an island's training data comes from:
 * - `delivered`: downloaded from the coordinator.
 * - `own`: the owner's local files.
 * - `shared`: the run's files, on a disk shared with the coordinator. `train` passes the paths to the islands that it
 * starts; a coordinator message never names a file.
 */
export type DataAccess =
  | { readonly kind: 'delivered' }
  | {
      readonly kind: 'own';
      readonly paths: readonly string[];
      /** The privacy ledger that records what is released from these files. Absent where nothing is, as in a dry run. */
      readonly ledger?: LedgerAccess;
      /** Holds out examples although the island does not evaluate, for the site's comparison with a local model. */
      readonly holdsOut?: boolean;
      /** The owner's consent; see `site-consent.ts`. */
      readonly allowsUnmasked?: boolean;
    }
  | { readonly kind: 'shared'; readonly data: Job['data']; readonly folder: string };

/** Where a site's privacy ledger is, and whose releases it records. Plain data, so that threads can pass it on. */
export interface LedgerAccess {
  readonly folders: readonly string[];
  /** The site's public key. */
  readonly key: string;
  /** The fingerprint of the site's files (`privacy/ledger/data-sets.ts`). */
  readonly data: {
    readonly id: string;
    readonly paths: readonly string[];
    readonly rows: string;
    readonly columns: string;
  };
  /** A cap from the command line. Caps stored in the ledger hold as well. */
  readonly maxEpsilon?: number | undefined;
  /** Whether a training loop adds the noise of DP-SGD by itself, whatever the run's settings. */
  readonly addsNoise?: boolean;
  /** Total ε of the queries that versions before 0.4.0 logged in `answered.jsonl`. */
  readonly earlierEpsilon?: number;
}

/** A job's training files, folders and globs. For images: a folder, or images and then labels. Empty for external models. */
export function namedData({ data }: Pick<Job, 'data'>): readonly string[] {
  if ('paths' in data) return data.paths;
  if ('table' in data) return data.table;
  if (!('images' in data)) return [];
  return data.labels === undefined ? [data.images] : [data.images, data.labels];
}

/** A copy of the job with different files, in the order of {@link namedData}. They replace a mixture. */
export function withData(job: Job, files: readonly string[]): Job {
  if ('paths' in job.data) {
    const { sources: _, phases: __, ...data }: TextData = job.data;
    return { ...job, data: { ...data, paths: [...files] } };
  }
  if ('table' in job.data) return { ...job, data: { ...job.data, table: [...files] } };
  if (!('images' in job.data)) return job;
  const [images, labels] = files;
  const { labels: _, ...data } = job.data;
  return { ...job, data: { ...data, images: images!, ...(labels === undefined ? {} : { labels }) } };
}

/** {@link namedData}, followed by the validation data that the job names. */
export const allNamedData = (job: Pick<Job, 'data'>): readonly string[] => [
  ...namedData(job),
  ...sourceJobs(job).flatMap(validationSources),
];

/** A copy of the job in which `map` has replaced each entry of {@link allNamedData}. */
export function mapData(job: Job, map: (named: string) => string): Job {
  if (isMixture(job))
    return withSourceJobs(
      job,
      sourceJobs(job).map((source) => mapData(source, map)),
    );
  const mapped = withData(job, namedData(job).map(map));
  const validation = validationSources(job).map(map);
  return 'heldOut' in mapped.data && validation.length > 0
    ? { ...mapped, data: { ...mapped.data, validation } }
    : mapped;
}

/** A copy of the job that uses the owner's files instead of the run's. */
export function withOwnData(job: Job, paths: readonly string[]): Job {
  if ('images' in job.data && (paths.length < 1 || paths.length > 2)) {
    throw new HelioError(
      'HELIO-1006',
      `The run trains on images, but --data lists ${paths.length} paths.`,
      'Pass one folder with a subfolder of PNG or JPEG images for each class. For IDX files, pass --data twice: the images, then their labels.',
    );
  }
  return withData(job, paths);
}

/** The error for an island without local data in a run that distributes none. */
export const dataArePrivate = (): HelioError =>
  new HelioError(
    'HELIO-1007',
    'This run does not distribute data: each island trains on its own files, and this island has none.',
    'Join with your own files: heliotrope join LINK --data ./my-texts',
  );
