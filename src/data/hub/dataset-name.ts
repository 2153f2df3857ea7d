import { HelioError } from '../../util/errors.ts';
import { DATASET_SCHEME } from '../loading/hub-dataset-files.ts';

/** Parses and writes `hf://datasets/OWNER/NAME[@REVISION][/GLOB][?OPTION=VALUE&…]`. Up to the `?`, this is the form of `HfFileSystem`. */

export interface DatasetName {
  /** The Hub repository, as `OWNER/NAME`. */
  readonly repo: string;
  readonly revision?: string | undefined;
  /** A pattern that selects the repository's files, used instead of a configuration and a split. */
  readonly glob?: string | undefined;
  readonly config?: string | undefined;
  readonly split?: string | undefined;
  /** Text to read, in units of 10^9 bytes. */
  readonly maxGB?: number | undefined;
  /** How many row groups are read, in the order of `sampleRowGroups`. A run stores it when it begins. */
  readonly rowGroups?: number | undefined;
  /** Disk space that streaming may use, in units of 10^9 bytes. Changing it does not reorder a started run's data. */
  readonly cacheGB?: number | undefined;
  /** Shuffle buffer size. Set only for streamed runs; `rowGroups` is then the sample read before training starts. */
  readonly shuffleTokens?: number | undefined;
}

export const DEFAULT_CACHE_GB = 1;
export const MIN_SHUFFLE_TOKENS = 2 ** 10;
const MAX_SHUFFLE_TOKENS = 2 ** 26;
/** Half of the cache holds tokens, of up to 4 bytes each, and must fit two shuffle buffers. */
const CACHE_BYTES_PER_TOKEN = 16;

/** The branch with the Hub's automatic conversion to Parquet. */
export const CONVERTED = 'refs/convert/parquet';
export const COMMIT = /^[0-9a-f]{40}$/;

const SEGMENT = String.raw`\w[\w.-]*`;
const REVISION = String.raw`~parquet|refs/convert/\w+|refs/pr/\d+|${SEGMENT}(?:%2[Ff]${SEGMENT})*`;
const NAME = new RegExp(String.raw`^(${SEGMENT}/${SEGMENT})(?:@(${REVISION}))?(?:/([^?#\p{C}]*))?(?:\?(.*))?$`, 'u');
const OPTIONS = ['config', 'split', 'maxGB', 'rowGroups', 'cacheGB', 'shuffleTokens'] as const;

/** @throws HelioError HELIO-1001 */
export function parseDatasetName(named: string): DatasetName {
  const invalid = (why: string): HelioError =>
    new HelioError(
      'HELIO-1001',
      `data ${named.slice(0, 300).replace(/\p{C}/gu, '?')} ${why}.`,
      `Write ${DATASET_SCHEME}OWNER/NAME@REVISION?config=CONFIG&split=SPLIT. Everything after NAME is optional.`,
    );
  const [, repo, revision, glob, query] = NAME.exec(named.slice(DATASET_SCHEME.length)) ?? [];
  if (repo === undefined || glob?.split('/').includes('..')) throw invalid('is not the name of a data set');
  // Do not decode a plus sign as a space: `datasets` joins splits with it, and the error should show it.
  const options = new URLSearchParams(query?.replaceAll('+', '%2B'));
  for (const [key, value] of options) {
    if (!OPTIONS.some((known) => known === key)) throw invalid(`has an option that is not ${OPTIONS.join(', ')}`);
    if (value === '' || options.getAll(key).length > 1) throw invalid(`needs exactly one value for ${key}`);
  }
  const [config, split, size, groups, cache, shuffle] = OPTIONS.map((key) => options.get(key) ?? undefined);
  if (glob && (config ?? split) !== undefined) throw invalid('names files, and also a configuration or split');
  if (size !== undefined && !(Number(size) > 0)) throw invalid('has a maxGB that is not a positive number');
  if (groups !== undefined && !/^[1-9]\d{0,8}$/.test(groups)) throw invalid('has a rowGroups that is not a count');
  if (size !== undefined && groups !== undefined) throw invalid('has both maxGB and rowGroups');
  const [cacheGB, shuffleTokens] = [cache, shuffle].map((value) => (value === undefined ? undefined : Number(value)));
  const tokens = shuffleTokens ?? MIN_SHUFFLE_TOKENS;
  if (!(Number.isInteger(tokens) && tokens >= MIN_SHUFFLE_TOKENS && tokens <= MAX_SHUFFLE_TOKENS))
    throw invalid(`needs a shuffleTokens from ${MIN_SHUFFLE_TOKENS} to ${MAX_SHUFFLE_TOKENS}`);
  const minCacheGB = (tokens * CACHE_BYTES_PER_TOKEN) / 1e9;
  if (!((cacheGB ?? DEFAULT_CACHE_GB) >= minCacheGB)) throw invalid(`needs a cacheGB of at least ${minCacheGB}`);
  if ((cache ?? shuffle) !== undefined && (size !== undefined || (groups !== undefined && shuffle === undefined)))
    throw invalid('has both a fixed size (maxGB, rowGroups) and a streaming option (cacheGB, shuffleTokens)');
  return {
    repo,
    revision: revision === '~parquet' ? CONVERTED : revision?.replace(/%2F/gi, '/'),
    glob: glob?.replace(/\/+$/, '') || undefined,
    config,
    split,
    maxGB: size === undefined ? undefined : Number(size),
    rowGroups: groups === undefined ? undefined : Number(groups),
    cacheGB,
    shuffleTokens,
  };
}

/** The inverse of {@link parseDatasetName}. */
export function formatDatasetName(name: DatasetName): string {
  const revision = name.revision === undefined ? '' : `@${encodeURIComponent(name.revision)}`;
  const options = OPTIONS.flatMap((key) => (name[key] === undefined ? [] : `${key}=${encodeURIComponent(name[key])}`));
  const glob = name.glob === undefined ? '' : `/${name.glob}`;
  return `${DATASET_SCHEME}${name.repo}${revision}${glob}${options.length === 0 ? '' : `?${options.join('&')}`}`;
}
