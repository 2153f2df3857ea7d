/** Counts the training text of a run whose length is in epochs. With too low an estimate, it would skip records. */
import { isFineTune } from '../../coordinator/config/defaults/fine-tune-defaults.ts';
import { isDefault } from '../../coordinator/config/draft.ts';
import { type Corpus, MAX_INDEXED_RECORDS } from '../../data/text/corpus.ts';
import { rowCounter } from '../../data/text/record-rows.ts';
import { countRecords, countTokens } from '../../data/text/tokenized-text.ts';
import type { Tokenizer } from '../../data/tokenizer.ts';
import { isEndless } from '../../exchange/protocol/run-file/endless.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { streamedDatasetOf } from '../loading/hub-dataset-files.ts';
import type { EpochSize } from '../loading/preparation.ts';

/** Counting the tokens delays the start of a run, and its quote, by minutes at this size. */
const MAX_COUNTED_BYTES = 2 ** 28;
const SECTIONS = 8;
/** The sections of a larger text together have this share of the limit. */
const SAMPLED_SHARE = 1 / 8;
const STANDARD_ERRORS = 3;

/** Whether the run's steps are about to be derived from the size of a text that the host has. */
export function countsEpochs(job: Job): boolean {
  if (job.data.private || streamedDatasetOf(job) !== undefined) return false;
  const hasDefaultLength = isFineTune(job) && isDefault(job, 'stop.steps') && !isEndless(job.stop.steps);
  return hasDefaultLength || job.stop.epochs !== undefined;
}

/** Exact up to `maxBytes`. For a larger text, an upper confidence bound from evenly spaced sections. */
export function measureEpoch(
  tokenizer: Tokenizer,
  { training, section }: Corpus,
  unit: EpochSize['unit'],
  maxBytes = MAX_COUNTED_BYTES,
): EpochSize {
  const { bytes } = training;
  const countIn = unit === 'tokens' ? countTokens : countRecords;
  if (bytes <= maxBytes) return { bytes, unit, count: countIn(tokenizer, training.documents()) };
  const parts = Math.ceil((SECTIONS * bytes) / (SAMPLED_SHARE * maxBytes));
  const counts = Array.from({ length: SECTIONS }, (_, i) =>
    countIn(tokenizer, section(Math.floor(((i + 0.5) * parts) / SECTIONS), parts).documents()),
  );
  const mean = counts.reduce((sum, count) => sum + count) / SECTIONS;
  const variance = counts.reduce((sum, count) => sum + (count - mean) ** 2, 0) / (SECTIONS - 1);
  // A section ends at a whole record, so equal counts may all be one too low.
  return { bytes, unit, count: Math.ceil(parts * (mean + 1 + STANDARD_ERRORS * Math.sqrt(variance / SECTIONS))) };
}

/** Tokenizing more records than this delays the first step by over ten seconds. */
const MIN_ON_DEMAND_BYTES = 2 ** 24;
/** The record index holds offsets in 32 bits. */
const MAX_ON_DEMAND_BYTES = 2 ** 32 - 1;

/** Whether a new run's records are too many to tokenize first, and few enough to index. */
export function isLargeFineTune(job: Job, { training: { files } }: Corpus): boolean {
  const sum = (key: 'bytes' | 'documents'): number => files.reduce((total, file) => total + file[key], 0);
  if (!isFineTune(job) || job.data.private || files.some(({ kind }) => kind === 'text')) return false;
  const bytes = sum('bytes');
  return bytes > MIN_ON_DEMAND_BYTES && bytes <= MAX_ON_DEMAND_BYTES && sum('documents') <= MAX_INDEXED_RECORDS;
}

/** Counts the rows of all training records, without tokenizing them. */
export function countRows(tokenizer: Tokenizer, { training }: Corpus): EpochSize {
  const rowsIn = rowCounter(tokenizer);
  let count = 0;
  for (const record of training.documents()) count += rowsIn(record);
  return { bytes: training.bytes, unit: 'records', count };
}

/** Far above the error of the survey's estimate. The padding is never downloaded. */
const PADDING_FACTOR = 1.5;

export const onDemandSize = (
  { training }: Corpus,
  { count }: { readonly count: number },
  tokens: number,
): EpochSize => ({
  bytes: training.bytes,
  unit: 'records',
  count,
  paddedTokens: Math.ceil(PADDING_FACTOR * tokens),
});

export const isCountedWhole = ({ bytes }: EpochSize): boolean => bytes <= MAX_COUNTED_BYTES;

export const epochNotices = (epoch: EpochSize): readonly string[] =>
  isCountedWhole(epoch)
    ? []
    : [
        `The training text has more than ${MAX_COUNTED_BYTES / 2 ** 20} MiB, so the size of an epoch is estimated from ${SECTIONS} sections of it, with a margin. The run may train somewhat more than its epochs or, if the text is very uneven, less.`,
      ];
