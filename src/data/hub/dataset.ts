import { closeSync, existsSync, openSync, readSync, statfsSync } from 'node:fs';
import path from 'node:path';
import { whyOff } from '../../exchange/combinations/lookup.ts';
import { isEndless } from '../../exchange/protocol/run-file/endless.ts';
import { heldOutShare, validationSources } from '../../exchange/protocol/run-file/job.ts';
import { isMixture, sourceJobs, withSourceJobs } from '../../exchange/protocol/run-file/mixture.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { bytesOf, writeFileAtomic, writePiecesAtomic } from '../../util/files.ts';
import { counted } from '../../util/formats/problems.ts';
import { DataError } from '../data-keys.ts';
import { allNamedData, mapData, namedData } from '../loading/data-access.ts';
import {
  cachedDatasetFiles,
  cacheKeyOf,
  type DatasetManifest,
  datasetCacheFolder,
  isHubDataset,
  manifestFileOf,
} from '../loading/hub-dataset-files.ts';
import type { DownloadOptions } from '../loading/web-files.ts';
import { type NamedFields, namedFieldsOf } from '../named-fields.ts';
import { shownName } from '../reading-report.ts';
import { unreadAnswerNotices } from '../text/field-advice.ts';
import { countLines } from '../text/text-file.ts';
import { prepareCache, touchCached } from '../text/unpack.ts';
import { HubUnavailable } from './client.ts';
import { DatasetClient, type DatasetFile } from './dataset-client.ts';
import {
  CONVERTED,
  type DatasetName,
  DEFAULT_CACHE_GB,
  formatDatasetName,
  MIN_SHUFFLE_TOKENS,
  parseDatasetName,
} from './dataset-name.ts';
import { convertedConfigs, datasetError, filesOfSplit } from './dataset-splits.ts';
import { isOffline } from './local-cache.ts';
import { type RemoteRowGroup, sampleRowGroups, shownPath } from './row-groups.ts';

/**
 * Prepares `hf://datasets/…` for a run. The host fetches Parquet row groups, each into a JSON Lines file, and pins the
 * name to the commit and their number, so that it always gives the same records. For a large split these files are an
 * initial sample, for the tokenizer and validation, and the rest is streamed (run/data/dataset-stream.ts). A run that
 * cannot stream gets all the text it needs now.
 */

export interface DatasetOptions extends Partial<Pick<DownloadOptions, 'say' | 'ca'>> {
  readonly environment?: NodeJS.ProcessEnv;
  /** Free bytes on the disk of a folder; for tests. */
  readonly freeBytes?: (folder: string) => number;
  /** Why the caller cannot use a streamed data set, worded as a clause for a message. */
  readonly cannotStream?: string;
}

/** Bytes of JSON Lines for one token: about twice what English text needs. */
const BYTES_PER_TOKEN = 8;
/** Splits up to this size are read whole, however short the run. */
const MIN_BYTES = 2 ** 26;
/** For a run that states neither its steps nor its tokens. */
const ENDLESS_BYTES = 2e9;
/** Share of the free disk space for text. The rest is for tokens, delivered pieces and checkpoints. */
const DISK_SHARE = 0.25;
const DEFAULT_SHUFFLE_TOKENS = 2 ** 22;
/** Shares of `cacheGB` for the initial sample: its target size, and its limit, as the last row group overshoots. */
const SAMPLE_SHARE = { target: 0.2, max: 0.4 };
const PROGRESS_MS = 15_000;

/**
 * Fetches the Hub data sets of a job unless they are cached. A job without any is returned as it is.
 *
 * @returns the job with pinned names, and what a new run should report about them
 * @throws HelioError HELIO-1001 for an invalid name; HELIO-1003 for a configuration, split or column that does not
 *   exist; HELIO-3001 when the Hub refuses; HELIO-3002 when the disk is too small; HELIO-4009 when a download fails
 */
export async function fetchHubDatasets(
  job: Job,
  options: DatasetOptions = {},
): Promise<{ readonly job: Job; readonly notices: readonly string[] }> {
  if (!allNamedData(job).some(isHubDataset)) return { job, notices: [] };
  if (isMixture(job)) {
    const parts: Awaited<ReturnType<typeof fetchHubDatasets>>[] = [];
    for (const source of sourceJobs(job)) parts.push(await fetchHubDatasets(source, options));
    const pinned = parts.map((part) => part.job);
    return { job: withSourceJobs(job, pinned), notices: parts.flatMap(({ notices }) => notices) };
  }
  const datasets = namedData(job).filter(isHubDataset);
  if (!('paths' in job.data))
    throw new HelioError(
      'HELIO-1001',
      'Hub data sets are read as text or conversations, not as tables or images.',
      'Download the files with `hf download --repo-type dataset`, and name those.',
    );
  const { packing } = job.data;
  const field = namedFieldsOf(job.data);
  const heldOut = heldOutShare(job);
  const { steps, tokens: maxTokens = Number.POSITIVE_INFINITY } = job.stop;
  const sequences = isEndless(steps) ? Number.POSITIVE_INFINITY : steps * job.batch * job.islands;
  const tokens = Math.min(maxTokens, sequences * job.context) / (1 - heldOut) / datasets.length;
  const need: Need = Number.isFinite(tokens)
    ? { bytes: Math.max(MIN_BYTES, tokens * BYTES_PER_TOKEN), rows: packing ? 0 : tokens / job.context }
    : { bytes: ENDLESS_BYTES / datasets.length, rows: 0 };
  const cannotStream = options.cannotStream ?? whyOff('streaming', job, ['streaming'])?.reason;
  const fetched = new Map<string, Awaited<ReturnType<typeof fetchDataset>>>();
  for (const named of datasets)
    fetched.set(named, await fetchDataset(named, { field, heldOut }, need, cannotStream, options));
  for (const named of validationSources(job).filter(isHubDataset)) {
    if (fetched.has(named))
      throw new DataError(
        'HELIO-1001',
        ({ paths, validation }) => `${paths} and ${validation} both name ${named}.`,
        'Name another split for validation, such as ?split=validation.',
      );
    const sample = { bytes: MIN_BYTES, rows: 0 };
    fetched.set(named, await fetchDataset(named, { field, heldOut }, sample, 'validation data are fixed', options));
  }
  return {
    job: mapData(job, (named) => fetched.get(named)?.pinned ?? named),
    notices: [...fetched.values()].flatMap(({ notices }) => notices),
  };
}

/** How much text a run needs to avoid repeating any. Without packing, each training sequence takes one row. */
interface Need {
  readonly bytes: number;
  readonly rows: number;
}

async function fetchDataset(
  named: string,
  { field, heldOut }: { readonly field: NamedFields | undefined; readonly heldOut: number },
  wholeRun: Need,
  cannotStream: string | undefined,
  options: DatasetOptions,
) {
  const name = parseDatasetName(named);
  const { environment = process.env, say = (sentence) => process.stderr.write(`${sentence}\n`) } = options;
  const hasStreamOption = (name.cacheGB ?? name.shuffleTokens) !== undefined;
  const obstacle = cannotStream ?? (isOffline(environment) ? 'offline mode is on' : undefined);
  if (hasStreamOption && obstacle !== undefined)
    throw datasetError(name, `cannot be streamed: ${obstacle}`, 'A new run can use a fixed sample: set only maxGB.');
  const isSized = (name.maxGB ?? name.rowGroups) !== undefined;
  const mayStream = hasStreamOption || (!isSized && cannotStream === undefined);
  const cacheBytes = 1e9 * (name.cacheGB ?? DEFAULT_CACHE_GB);
  // The initial sample needs enough rows that the held-out fraction comes to at least one row.
  const sample = {
    bytes: Math.min(MIN_BYTES, SAMPLE_SHARE.target * cacheBytes),
    rows: heldOut > 0 ? 1 / heldOut + 1 : 1,
  };
  const need = mayStream ? sample : wholeRun;
  const cached = cachedDatasetFiles(named, field);
  if (cached !== undefined) {
    for (const file of [...cached, manifestFileOf(named, field)]) touchCached(file);
    return { pinned: named, notices: [] };
  }
  if (isOffline(environment)) {
    const remedy = "Unset HF_HUB_OFFLINE and TRANSFORMERS_OFFLINE, or copy the name from an earlier run's run.yaml.";
    throw new HubUnavailable(name.repo, 'is not cached under this name, and offline mode is on', remedy, 'data set');
  }
  const connect = (revision: string) => new DatasetClient(name.repo, revision, environment, { ...options, say });
  const { client, commit, config, split, files, isConverted } = await findParquet(name, connect);
  say(`reading ${name.repo} at commit ${commit}`);
  const groups = sampleRowGroups(files, field, (file, start, end) => client.range(commit, file, start, end));
  const { taken, bytes, rows, end, unread } = await cacheRowGroups(groups, { ...name, revision: commit }, need, {
    ...options,
    say,
  });
  if (taken.length === 0) throw datasetError(name, 'has no rows in this split', 'Choose another split.');
  const { repo, glob } = name;
  const isStreamed = mayStream && (end === 'enough' || isSized);
  if (isStreamed && bytes > SAMPLE_SHARE.max * cacheBytes) {
    const remedy = `Set cacheGB to ${((1.1 * bytes) / SAMPLE_SHARE.max / 1e9).toPrecision(2)} or more.`;
    throw datasetError(name, `has row groups that are too large for a cache of ${sizeText(cacheBytes)}`, remedy);
  }
  const fitting = Math.max(MIN_SHUFFLE_TOKENS, Math.min(DEFAULT_SHUFFLE_TOKENS, Math.floor(cacheBytes / 32)));
  const stream = isStreamed ? { cacheGB: name.cacheGB, shuffleTokens: name.shuffleTokens ?? fitting } : {};
  const pinned = formatDatasetName({ repo, revision: commit, glob, config, split, rowGroups: taken.length, ...stream });
  // Restore the data set's own order, so that a fully read split trains exactly as a local copy of its files would.
  const places = new Map(files.map((file, place) => [file, place]));
  if (!isStreamed) taken.sort((a, b) => places.get(a.file)! - places.get(b.file)! || a.index - b.index);
  const splitBytes = files.reduce((sum, { size }) => sum + size, 0);
  const manifest: DatasetManifest = taken.map(({ name, bytes, parquetBytes }) =>
    isStreamed ? { name, bytes, share: parquetBytes / splitBytes } : { name, bytes },
  );
  writeFileAtomic(manifestFileOf(pinned, field), JSON.stringify(manifest));
  const amount = `${counted(rows, 'row')} (${sizeText(bytes)} of text)`;
  const used = new Set(taken.map(({ file }) => file)).size;
  const whole = `${counted(files.length, 'file')} (${sizeText(splitBytes)} of Parquet)`;
  const part = `a sample of ${amount} is read from ${used} of ${whole}`;
  const because = isSized || cannotStream === undefined ? '' : `, not streamed, because ${cannotStream}`;
  const extent = {
    all: `all ${amount} are read.`,
    enough: `${part}${because}. To read more, set maxGB.`,
    streamed: `streaming ${whole} through at most ${sizeText(cacheBytes)} of disk. The first ${amount} supply the validation data. With fixed shards, islands beyond the run's \`islands\` repeat the batches of others.`,
    disk: `${part}, which is all that fits on the disk. The run may repeat this text; to read more, set HELIOTROPE_HOME to a larger disk.`,
  }[isStreamed ? 'streamed' : end];
  const columns = [...unread].slice(0, 40).map(shownName).join(', ');
  const unused = columns === '' ? '' : ` Columns that are not trained on: ${columns}.`;
  const conversion = `${repo} is not stored as Parquet, so the Hub's conversion (${CONVERTED}) is read.`;
  const answers = unreadAnswerNotices([...unread], field);
  return { pinned, notices: [...(isConverted ? [conversion] : []), `${pinned}: ${extent}${unused}`, ...answers] };
}

const isParquet = (file: string): boolean => /\.parquet$/i.test(file);

/** The Parquet files of the split: the repository's own, or else, if no revision is named, the Hub's conversion. */
export async function findParquet(name: DatasetName, connect: (revision: string) => DatasetClient) {
  const at = async (revision: string) => {
    const client = connect(revision);
    const { commit, configs, files } = await client.describe();
    const paths = files.map((file) => file.path);
    const chosen = filesOfSplit(name, isConversionLayout(paths) ? convertedConfigs(paths) : configs, paths);
    const byPath = new Map(files.map((file) => [file.path, file]));
    const own = chosen.paths.map((file) => byPath.get(file)!);
    return { ...chosen, client, commit, files: own, isConverted: false };
  };
  const found = await at(name.revision ?? 'main');
  const other = found.paths.find((file) => !isParquet(file));
  if (other === undefined && found.paths.length > 0) return found;
  const notParquet = datasetError(
    name,
    other === undefined
      ? 'has no such data files'
      : `has files that are not Parquet, such as ${shownPath({ path: other })}`,
    `Name Parquet files (OWNER/NAME/FOLDER/*.parquet) or the Hub's conversion (OWNER/NAME@${CONVERTED}), or download the files with \`hf download --repo-type dataset\`.`,
  );
  if (name.revision !== undefined || name.glob !== undefined) throw notParquet;
  const converted = await at(CONVERTED).catch((error: unknown) => {
    throw error instanceof HubUnavailable && error.isRevisionMissing ? notParquet : error;
  });
  return { ...converted, isConverted: true };
}

/** Detects the Hub's Parquet conversion by its files (numbered, no card), since a commit hash names no branch. */
function isConversionLayout(paths: readonly string[]): boolean {
  const parquet = paths.filter(isParquet);
  const isNumbered = parquet.every((file) => /^[^/]+\/[^/]+\/\d{4,}\.parquet$/.test(file));
  return parquet.length > 0 && isNumbered && !paths.includes('README.md');
}

interface CachedGroup {
  readonly file: DatasetFile;
  readonly index: number;
  readonly name: string;
  readonly bytes: number;
  readonly parquetBytes: number;
}

/** Takes row groups until there are enough. Cached ones are not fetched again, so an interrupted download resumes. */
async function cacheRowGroups(
  groups: AsyncIterable<RemoteRowGroup>,
  name: DatasetName,
  need: Need,
  { say, freeBytes = freeBytesOf }: DatasetOptions & Pick<DownloadOptions, 'say'>,
) {
  const folder = datasetCacheFolder();
  const taken: CachedGroup[] = [];
  let [bytes, rows, reportedMs] = [0, 0, performance.now()];
  const unread = new Set<string>();
  const result = (end: 'all' | 'enough' | 'disk') => ({ taken, bytes, rows, end, unread });
  const isEnough = (): boolean => {
    if (name.rowGroups !== undefined) return taken.length === name.rowGroups;
    return name.maxGB === undefined ? bytes >= need.bytes && rows >= need.rows : bytes >= name.maxGB * 1e9;
  };
  try {
    prepareCache(folder);
    for await (const group of groups) {
      const { file, index, parquetBytes } = group;
      for (const column of group.unreadColumns ?? []) unread.add(column);
      const label = path.posix
        .basename(file.path)
        .replace(/[^\w.-]/g, '_')
        .slice(0, 100);
      const key = cacheKeyOf(name.repo, name.revision, file.path, group.columns);
      const target = path.join(folder, `${key}-${label}-group-${index}.jsonl`);
      if (existsSync(target) && isIntact(target, group.rows)) touchCached(target);
      else {
        const lines = await group.lines();
        const size = lines.reduce((sum, line) => sum + Buffer.byteLength(line), 0);
        // A pinned row group count must be met exactly, so it may use more of the disk than a new run would.
        const share = name.rowGroups === undefined ? DISK_SHARE : 1 - DISK_SHARE;
        const roomBytes = share * (freeBytes(folder) + bytes);
        if (bytes + size > roomBytes) {
          if ((name.rowGroups ?? name.maxGB) === undefined && taken.length > 0) return result('disk');
          throw new HelioError(
            'HELIO-3002',
            `The disk has no room for more than ${sizeText(roomBytes)} of the data set ${name.repo}.`,
            'Free some space, or set HELIOTROPE_HOME to a folder on another disk. A new run can request less with maxGB.',
          );
        }
        writePiecesAtomic(target, inPieces(lines), 0o600);
      }
      taken.push({ file, index, name: path.basename(target), bytes: bytesOf(target), parquetBytes });
      bytes += bytesOf(target);
      rows += group.rows;
      if (isEnough()) return result(group.isLast ? 'all' : 'enough');
      if (performance.now() - reportedMs < PROGRESS_MS) continue;
      reportedMs = performance.now();
      say(`fetched ${sizeText(bytes)} of text from ${name.repo}`);
    }
  } catch (error) {
    throw explainSystemError(error, `cache the data set ${name.repo} in ${folder}`);
  }
  if (name.rowGroups === undefined) return result('all');
  throw datasetError(name, `has ${counted(taken.length, 'row group')}, not ${name.rowGroups}`, 'Leave rowGroups out.');
}

/** Whether a cached file still has all its rows. */
function isIntact(file: string, rows: number): boolean {
  const bytes = bytesOf(file);
  return bytes > 0 && countLines({ file, name: file }, bytes).filled === rows && endsWithNewline(file, bytes);
}

function endsWithNewline(file: string, bytes: number): boolean {
  const descriptor = openSync(file, 'r');
  try {
    const last = Buffer.alloc(1);
    readSync(descriptor, last, 0, 1, bytes - 1);
    return last.toString() === '\n';
  } finally {
    closeSync(descriptor);
  }
}

const PIECE_LINES = 256;

function* inPieces(lines: readonly string[]): Generator<Uint8Array> {
  for (let at = 0; at < lines.length; at += PIECE_LINES)
    yield Buffer.concat(lines.slice(at, at + PIECE_LINES).map((line) => Buffer.from(line)));
}

function freeBytesOf(folder: string): number {
  const { bavail, bsize } = statfsSync(folder);
  return bavail * bsize;
}

const sizeText = (bytes: number): string =>
  bytes < 1e9 ? `${(bytes / 1e6).toFixed(bytes < 1e6 ? 3 : 1)} MB` : `${(bytes / 1e9).toFixed(1)} GB`;
