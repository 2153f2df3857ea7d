/** Opens the files of a job as text or examples, with the job's field, validation share and reader options. */

import path from 'node:path';
import type { ExampleSet } from '../data/examples.ts';
import type { ImageFormat } from '../data/images/image-folder.ts';
import type { ImageListing } from '../data/images/original-listing.ts';
import type { Split } from '../data/row-order.ts';
import { readTableExamples } from '../data/tables/index.ts';
import type { ColumnReading } from '../data/tables/infer-layout.ts';
import type { TableLayout } from '../data/tables/layout.ts';
import {
  type Corpus,
  openFiles,
  openWhole,
  type Passages,
  type ReadOptions,
  readingNotices,
} from '../data/text/corpus.ts';
import { filesOf } from '../data/text/corpus-files.ts';
import type { TextFile } from '../data/text/text-file.ts';
import { unpackFiles } from '../data/text/unpack.ts';
import { heldOutShare } from '../protocol/run-file/job.ts';
import type { Job } from '../protocol/run-file/run-file.ts';
import { HelioError } from '../util/errors.ts';
import { stateFolder } from '../util/state-folder.ts';
import { trustedFiles } from './data-files.ts';
import { readImages } from './image-data.ts';
import { type Preparation, splitRuleFor } from './preparation.ts';

/** Warnings about content that the text reader dropped, converted or had to guess in these files. */
export const textNotices = (
  { data }: Job,
  { files }: Pick<Passages, 'files'>,
  options: ReadOptions,
): readonly string[] => (options.version === 1 ? [] : readingNotices(files, fieldOf(data), options));

/** The job's validation text, or all text of the `other` files. */
export const openValidationText = async (
  job: Job,
  folder: string,
  other: readonly string[] | undefined,
  options: ReadOptions = {},
): Promise<Passages> =>
  other === undefined
    ? (await openJobCorpus(job, trustedFiles(job, folder), options)).validation
    : openOwnPassages(
        job,
        other.flatMap((named) => filesOf(named, process.cwd())),
        options,
      );

export const openJobCorpus = async (job: Job, files: readonly string[], options: ReadOptions = {}): Promise<Corpus> =>
  openFiles(await unpacked(job.data, files, options), heldOutShare(job), fieldOf(job.data), cached(options));

/** Opens an island owner's files without a validation split. They must have the same fields as the run's data. */
export const openOwnPassages = async (
  { data }: Pick<Job, 'data'>,
  files: readonly string[],
  options: ReadOptions = {},
): Promise<Passages> => openWhole(await unpacked(data, files, options), fieldOf(data), cached(options));

const cached = (options: ReadOptions) => ({ folder: path.join(stateFolder(process.env), 'unpacked'), ...options });

const unpacked = (data: Job['data'], files: readonly string[], options: ReadOptions): Promise<readonly TextFile[]> =>
  unpackFiles(files, { ...cached(options), field: fieldOf(data) });

const fieldOf = (data: Job['data']): string | undefined => ('paths' in data ? data.field : undefined);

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
    { ...data, task: model.task, heldOut: share, split: rule },
    given?.kind === 'table' ? given.layout : undefined,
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
