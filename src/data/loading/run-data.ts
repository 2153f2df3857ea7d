import { createHash } from 'node:crypto';
import { statSync } from 'node:fs';
import path from 'node:path';
import { hasValidationData, heldOutShare } from '../../exchange/protocol/run-file/job.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import type { BatchSource } from '../batches.ts';
import {
  applyScaling,
  applyTargetScaling,
  checkExamples,
  type ExampleSet,
  type Scaling,
  shardOfRows,
} from '../examples.ts';
import { namedFieldsOf } from '../named-fields.ts';
import { encodePiecewise } from '../tables/piecewise.ts';
import type { Passages } from '../text/corpus.ts';
import { checkPairing } from '../text/encode-pairs.ts';
import { onDemandBatches, padded } from '../text/record-rows.ts';
import { type TokenizedText, tokenizePassages } from '../text/tokenized-text.ts';
import type { Tokenizer } from '../tokenizer.ts';
import { readClassifierExamples } from './classifier-data.ts';
import {
  checkText,
  isPacked,
  openJobCorpus,
  openOwnPassages,
  readExamples,
  refuseEmptyDpSgdShard,
  textNotices,
  tokensNeeded,
} from './job-data.ts';
import { type Preparation, runReadOptions, type TextPreparation, tokenizerOf } from './preparation.ts';
import type { DownloadOptions } from './web-files.ts';

/** Encodes a run's data and splits it into shards, identically for local islands and for delivery to remote ones. */

export interface Shard {
  readonly index: number;
  readonly count: number;
}

export type ExamplePreparation = Preparation & { readonly kind: 'table' | 'images' | 'classifier' };

/** How a regression's targets are standardized in training. */
export const targetScalingIn = (preparation: Preparation | { readonly kind: 'external' }): Scaling | undefined =>
  'targetScaling' in preparation ? preparation.targetScaling : undefined;

/** Increment when the same text and tokenizer would produce different tokens. */
const TOKENS_VERSION = 2;

export interface TextOptions {
  /** Folder for the tokens of large texts. */
  readonly cache: string;
  readonly onProgress: (share: number) => void;
  /** The files of `data.validation`. */
  readonly validationFiles?: readonly string[];
  /** Folder and size limit for downloading public files. Undefined disables downloads. */
  readonly downloads?: Pick<DownloadOptions, 'folder' | 'mostBytes'> & Partial<Pick<DownloadOptions, 'down'>>;
}

export interface RunText {
  /** Without DP-SGD, falls back to the whole training text if the shard is too small for one row. */
  training(shard: Shard): TokenizedText;
  heldOut(): TokenizedText;
  /** Present for a large corpus: the batches of all its training records, without tokenizing them first. */
  readonly onDemand?: (batch: number, seed: number) => BatchSource;
}

/** @throws HelioError HELIO-1003 when the text is too short */
export async function openRunText(
  job: Job,
  preparation: TextPreparation,
  files: readonly string[],
  options: TextOptions,
): Promise<RunText> {
  const tokenizer = tokenizerOf(preparation);
  const corpus = await openJobCorpus(job, files, runReadOptions(preparation, tokenizer), options.validationFiles);
  const tokensOf = tokenizing(job, preparation, tokenizer, options);
  const { count = 0, paddedTokens } = preparation.epoch ?? {};
  const size = paddedTokens === undefined || isPacked(job) ? undefined : { count, paddedTokens };
  const [{ context }, arePairs] = [job, job.dpo !== undefined];
  return {
    ...(size && {
      onDemand: (batch, seed) =>
        onDemandBatches(tokenizer, corpus.records!(), size, { batch, context, arePairs }, seed),
    }),
    training(shard) {
      const own = tokensOf(corpus.shard(shard.index, shard.count), 'training', [heldOutShare(job), shard]);
      const isTooSmall = own.tokens.length < tokensNeeded(job);
      if (isTooSmall) refuseEmptyDpSgdShard(job, shard.count);
      const tokens = isTooSmall ? tokensOf(corpus.training, 'whole', heldOutShare(job)) : own;
      checkText(tokens.tokens.length, job, 'The training text');
      return size !== undefined && shard.count === 1 ? padded(tokens, size, arePairs) : tokens;
    },
    heldOut() {
      const heldOut = tokensOf(corpus.validation, 'validation', heldOutShare(job));
      if (hasValidationData(job)) checkText(heldOut.tokens.length, job, 'The held-out text');
      return heldOut;
    },
  };
}

/** Tokenizes all of an island owner's text. @param say reports what was dropped or guessed */
export async function openOwnText(
  job: Job,
  preparation: TextPreparation,
  files: readonly string[],
  options: TextOptions,
  say?: (notice: string) => void,
): Promise<TokenizedText> {
  const tokenizer = tokenizerOf(preparation);
  const { ownReader: reader } = preparation;
  const reading = runReadOptions({ ...preparation, ...(reader !== undefined && { reader }) }, tokenizer);
  const passages = await openOwnPassages(job, files, reading);
  if (say !== undefined) for (const notice of textNotices(job, passages, reading)) say(notice);
  const own = tokenizing(job, preparation, tokenizer, options)(passages, 'training', 'own');
  checkText(own.tokens.length, job, 'The text of --data');
  return own;
}

function tokenizing(job: Job, preparation: TextPreparation, tokenizer: Tokenizer, { cache, onProgress }: TextOptions) {
  return (passages: Passages, part: string, of: unknown): TokenizedText => {
    const key = JSON.stringify([
      TOKENS_VERSION,
      createHash('sha256').update(JSON.stringify(preparation)).digest('hex'),
      namedFieldsOf(job.data) ?? null,
      passages.files.map(({ file, bytes }) => [file, bytes, statSync(file).mtimeMs]),
      of,
    ]);
    const checked: Passages = {
      ...passages,
      *documents() {
        for (const document of passages.documents()) yield checkPairing(document, job.dpo !== undefined);
      },
    };
    return tokenizePassages(tokenizer, checked, { folder: path.join(cache, part), key, onProgress });
  };
}

export interface ExampleSubset {
  readonly set: ExampleSet;
  readonly rows: Uint32Array;
  /** Warnings about data that was skipped, imputed or guessed while reading the island owner's files. */
  readonly notices?: readonly string[];
}

export interface RunExamples {
  /** Without DP-SGD, falls back to all training rows if the shard is empty. */
  training(shard: Shard): ExampleSubset;
  heldOut(): ExampleSubset;
  /** Warnings about data that was skipped, imputed or guessed while reading the files. */
  readonly notices?: readonly string[];
}

/**
 * Applies the run's feature scaling if `scaled`. Throws HELIO-1003 if there are too few examples.
 * @param validationFiles those of `data.validation`, if the caller reads the validation examples
 */
export async function openRunExamples(
  job: Job,
  preparation: ExamplePreparation,
  files: readonly string[],
  scaled = true,
  validationFiles: readonly string[] = [],
): Promise<RunExamples> {
  const { set, training, validation, notices } = await examplesOf(job, preparation, files, scaled);
  checkExamples(training, 'The training part of the data');
  const named =
    validationFiles.length > 0 ? await openValidationExamples(job, preparation, validationFiles, scaled) : undefined;
  return {
    training({ index, count }) {
      const part = shardOfRows(training, index, count);
      if (part.length === 0) refuseEmptyDpSgdShard(job, count);
      return { set, rows: part.length > 0 ? part : training };
    },
    heldOut: () => named ?? { set, rows: validation },
    notices,
  };
}

/** All of an island owner's examples, without a validation split. */
export async function openOwnExamples(
  job: Job,
  preparation: ExamplePreparation,
  files: readonly string[],
): Promise<ExampleSubset> {
  const { set, training, notices } = await examplesOf(job, forOtherFiles(preparation), files, true, 0);
  checkExamples(training, 'The training part of the data');
  return { set, rows: training, notices };
}

/** All examples of `data.validation`, encoded like the training data. */
export async function openValidationExamples(
  job: Job,
  preparation: ExamplePreparation,
  files: readonly string[],
  scaled: boolean,
): Promise<ExampleSubset & { readonly imageFiles?: readonly string[] | undefined }> {
  const own = forOtherFiles(preparation);
  const read = await examplesOf(job, own, files, scaled, 0);
  checkExamples(read.training, 'data.validation');
  return { ...read, rows: read.training, notices: read.notices };
}

/** The listing of an image folder describes only the run's training files. */
const forOtherFiles = (preparation: ExamplePreparation): ExamplePreparation =>
  preparation.kind === 'table' ? preparation : { ...preparation, listing: undefined };

async function examplesOf(
  job: Job,
  preparation: ExamplePreparation,
  files: readonly string[],
  scaled: boolean,
  share = heldOutShare(job),
) {
  const isClassifier = preparation.kind === 'classifier';
  const found = await (isClassifier
    ? readClassifierExamples(preparation, files, share, scaled)
    : readExamples(job, files, preparation, share));
  const { set, training, validation, imageFiles, notices = [] } = found;
  const read = { set, training, validation, imageFiles, notices };
  if (!scaled) return read;
  if (!isClassifier) applyScaling(set, preparation.scaling);
  const targetScaling = targetScalingIn(preparation);
  if (targetScaling !== undefined) applyTargetScaling(set, targetScaling);
  return { ...read, set: encodePiecewise(set, preparation.kind === 'table' ? preparation.piecewise : undefined) };
}
