/** Opens the files of a job as text or examples, with the job's fields, validation share and reader options. */

import path from 'node:path';
import { hasValidationData, heldOutShare, validationSources } from '../../exchange/protocol/run-file/job.ts';
import { isMixture } from '../../exchange/protocol/run-file/mixture.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../../util/errors.ts';
import { stateFolder } from '../../util/state-folder.ts';
import { DataError } from '../data-keys.ts';
import type { ExampleSet } from '../examples.ts';
import type { ImageFormat } from '../images/image-folder.ts';
import type { ImageListing } from '../images/original-listing.ts';
import { namedFieldsOf } from '../named-fields.ts';
import type { ReadingReport } from '../reading-report.ts';
import type { Split } from '../row-order.ts';
import { readTableExamples } from '../tables/index.ts';
import type { ColumnReading, TableRequest } from '../tables/infer-layout.ts';
import type { TableLayout } from '../tables/layout.ts';
import { type Corpus, openFiles, openWhole, type Passages, type ReadOptions, readingNotices } from '../text/corpus.ts';
import { filesOf } from '../text/corpus-files.ts';
import type { TextFile } from '../text/text-file.ts';
import { unpackFiles } from '../text/unpack.ts';
import { trustedFiles, validationFiles } from './data-files.ts';
import { readImages } from './image-data.ts';
import { type Preparation, splitRuleFor } from './preparation.ts';

/** Warnings about content that the text reader dropped, converted or had to guess in these files. */
export const textNotices = (
  { data }: Job,
  { files }: Pick<Passages, 'files'>,
  options: ReadOptions,
  report?: ReadingReport,
): readonly string[] => (options.version === 1 ? [] : readingNotices(files, namedFieldsOf(data), options, report));

/** The job's validation text, or all text of the `other` files. */
export async function openValidationText(
  job: Job,
  folder: string,
  other: readonly string[] | undefined,
  options: ReadOptions = {},
): Promise<Passages> {
  if (other !== undefined)
    return openOwnPassages(
      job,
      other.flatMap((named) => filesOf(named, process.cwd())),
      options,
    );
  requireValidationData(job);
  if (validationSources(job).length > 0) return openValidationFiles(job, validationFiles(job, folder), options);
  return (await openJobCorpus(job, trustedFiles(job, folder), options)).validation;
}

/** For commands that score a run's validation data. @throws HelioError HELIO-1006 if it has none */
export function requireValidationData(job: Job): void {
  if (hasValidationData(job)) return;
  throw new HelioError(
    'HELIO-1006',
    'The run has no validation data, because its data.validationFraction is 0.',
    'Pass the data to evaluate on: --data FILE.',
  );
}

/** @param validation the files of `data.validation`, if the caller reads the validation text */
export async function openJobCorpus(
  job: Job,
  files: readonly string[],
  options: ReadOptions = {},
  validation: readonly string[] = [],
): Promise<Corpus> {
  if (isMixture(job)) throw new TypeError('each source of a mixture is a corpus of its own');
  const places = await unpacked(job.data, files, options);
  const corpus = openFiles(places, heldOutShare(job), namedFieldsOf(job.data), cached(options));
  if (validation.length === 0) return corpus;
  const passages = await openValidationFiles(job, validation, options);
  return { ...corpus, files: [...corpus.files, ...passages.files], validation: passages };
}

/** Records are put in the order of their content, so that an evenly spaced sample of them is a random one. */
async function openValidationFiles(job: Job, files: readonly string[], options: ReadOptions): Promise<Passages> {
  try {
    return await openOwnPassages(job, files, { ...options, split: 'stratified' });
  } catch (error) {
    throw error instanceof DataError ? error.withKeys((keys) => ({ ...keys, paths: keys.validation })) : error;
  }
}

/** Opens an island owner's files without a validation split. They must have the same fields as the run's data. */
export const openOwnPassages = async (
  { data }: Pick<Job, 'data'>,
  files: readonly string[],
  options: ReadOptions = {},
): Promise<Passages> => openWhole(await unpacked(data, files, options), namedFieldsOf(data), cached(options));

const cached = (options: ReadOptions) => ({ folder: path.join(stateFolder(process.env), 'unpacked'), ...options });

const unpacked = (data: Job['data'], files: readonly string[], options: ReadOptions): Promise<readonly TextFile[]> =>
  unpackFiles(files, { ...cached(options), field: namedFieldsOf(data) });

/**
 * Reads examples, in the order of their files, and splits them by the run's rule.
 *
 * @param files for images: folders, or the IDX files of the images and of their labels
 * @param given the preparation of an existing run
 * @param share the fraction to hold out
 */
export async function readExamples(
  job: Job,
  files: readonly string[],
  given: Preparation | undefined,
  share = heldOutShare(job),
): Promise<
  Split & {
    readonly set: ExampleSet;
    readonly layout: TableLayout | undefined;
    readonly channels?: number;
    readonly format?: ImageFormat | undefined;
    readonly listing?: ImageListing | undefined;
    readonly imageFiles?: readonly string[] | undefined;
    readonly notices?: readonly string[];
    readonly readings?: readonly ColumnReading[];
  }
> {
  const { data, model } = job;
  const rule = given === undefined ? splitRuleFor(job) : given.split;
  if ('images' in data)
    return {
      ...(await readImages(job, files, given?.kind === 'images' ? given : undefined, { share, rule })),
      layout: undefined,
    };
  if (!('table' in data)) throw new TypeError('text cannot be read as examples');
  return readTableExamples(
    files,
    { ...data, task: model.task as TableRequest['task'], heldOut: share, split: rule },
    given?.kind === 'table' ? given.layout : undefined,
  );
}

/**
 * DP-SGD's accounting assumes that an added example changes the training set by at most one. The split guarantees that
 * unless it leaves a single example to train on.
 *
 * @param training the number of examples that the validation split leaves
 * @throws HelioError HELIO-1003 if the job's ε would not hold for such a split
 */
export function checkDpSgdSplit(job: Job, training: number): void {
  if (job.inner.differentialPrivacy === undefined || heldOutShare(job) === 0 || training !== 1) return;
  throw new HelioError(
    'HELIO-1003',
    `The validation split (data.validationFraction: ${heldOutShare(job)}) leaves 1 training example, and the privacy guarantee of DP-SGD needs at least 2.`,
    "Add more examples, or lower data.validationFraction in the host's run file.",
  );
}

/**
 * An island whose shard is empty trains on all the data, so several islands would each spend ε on the same example.
 *
 * @throws HelioError HELIO-1003 if the job uses DP-SGD
 */
export function refuseEmptyDpSgdShard(job: Job, shards: number): void {
  if (job.inner.differentialPrivacy === undefined || shards === 1) return;
  throw new HelioError(
    'HELIO-1003',
    `The training data are too few to give each of ${shards} islands its own examples, which the privacy guarantee of DP-SGD needs.`,
    'Add more examples, or start a run with fewer islands.',
  );
}

/** Whether documents are concatenated instead of taking one row each. */
export const isPacked = ({ data }: Job): boolean => 'packing' in data && data.packing;

/** Minimum tokens for one row: `context + 1` if packed, otherwise one token and the end-of-text token. */
export const tokensNeeded = (job: Job): number => (isPacked(job) ? job.context + 1 : 2);

/** @throws HelioError HELIO-1003 when the text is too short for one row of a batch */
export function checkText(tokens: number, job: Job, what: string): void {
  if (tokens >= tokensNeeded(job)) return;
  throw new HelioError(
    'HELIO-1003',
    `${what} has ${tokens} tokens, and ${isPacked(job) ? `one context needs ${tokensNeeded(job)}` : 'a document needs 2'}.`,
    isPacked(job)
      ? 'Give more text, a smaller sequenceLength, or packing: false.'
      : 'Give at least two records: one to train on and one to validate.',
  );
}
