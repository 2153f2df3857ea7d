/** Chooses how much text a new fine-tune holds out and validates on. It validates on all that it holds out. */

import { isFineTune } from '../../coordinator/config/defaults/fine-tune-defaults.ts';
import { isDefault } from '../../coordinator/config/draft.ts';
import { namedFieldsOf } from '../../data/named-fields.ts';
import { type CorpusFile, type Document, type ReadOptions, surveyedRecords } from '../../data/text/corpus.ts';
import { countTokens } from '../../data/text/tokenized-text.ts';
import type { Tokenizer } from '../../data/tokenizer.ts';
import { heldOutShare, validationSources } from '../../exchange/protocol/run-file/job.ts';
import { DEFAULT_EVALUATION_TOKENS, type Job } from '../../exchange/protocol/run-file/run-file.ts';
import { integer } from '../../util/format.ts';
import type { RecordSurvey } from './record-survey.ts';

/** Fewer records give a validation loss that is too noisy to choose the best model. */
const STEADY_RECORDS = 128;
/**
 * Validating this share before training and after each of three epochs takes under 5 % of a run. With LoRA, a
 * forward pass is almost half of a step.
 */
const AFFORDABLE_SHARE = 0.07;
/** A small data set holds out this many records or sequences even if they cost more, up to the schema's share. */
const MIN_RECORDS = 10;
/** By default, validation data that the user has chosen are sampled only above this many records. */
const MAX_CHOSEN_RECORDS = 1_000;
const MAX_EVALUATION_TOKENS = 100_000_000;
const MEASURED_RECORDS = 64;
/** Generous, so that plain text fills `evaluation.tokens`. */
const BYTES_PER_TOKEN = 8;

/**
 * The job with a default `data.validationFraction` lowered to what is affordable. Large data hold out only
 * `evaluation.tokens`, or 128 records if that is more.
 */
export function withValidationFraction(
  job: Job,
  files: readonly CorpusFile[],
  tokenizer: Tokenizer,
  options: ReadOptions,
): Job {
  const { data } = job;
  // Under DP-SGD, one record must not change the split of the others.
  const isOpen = isFineTune(job) && isDefault(job, 'data.heldOut') && !job.inner.differentialPrivacy;
  if (!isOpen || !('paths' in data) || data.private || heldOutShare(job) === 0) return job;
  const sum = (key: 'bytes' | 'documents'): number => files.reduce((total, file) => total + file[key], 0);
  const texts = files.filter(({ kind }) => kind === 'text').length;
  const records = sum('documents');
  // Whole text files are held out if there are enough for two, and otherwise the end of each.
  const documents = records > 0 ? records : texts * data.heldOut >= 2 ? texts : Number.POSITIVE_INFINITY;
  if ((records > 0 && texts > 0) || MIN_RECORDS / documents >= data.heldOut) return job;
  const sample: Document[] = [];
  for (const record of surveyedRecords(files, namedFieldsOf(data), options))
    if (sample.push(record) === MEASURED_RECORDS) break;
  const tokens =
    records > 0 ? (records * countTokens(tokenizer, sample)) / sample.length : sum('bytes') / BYTES_PER_TOKEN;
  const steady = Math.max(STEADY_RECORDS / documents, Math.max(job.evaluation.tokens, 2 * job.context) / tokens);
  const min = Number.isFinite(documents) ? MIN_RECORDS / documents : (MIN_RECORDS * job.context) / tokens;
  const wanted = Math.min(steady, Math.max(AFFORDABLE_SHARE, min));
  const unit = 10 ** (Math.floor(Math.log10(wanted)) - 2);
  const heldOut = Number((Math.ceil(wanted / unit - 1e-6) * unit).toPrecision(3));
  return heldOut < data.heldOut ? { ...job, data: { ...data, heldOut } } : job;
}

/**
 * The `evaluation.tokens` of a prepared job with whole records, in which islands count each record as `context` tokens.
 *
 * @param job with the user's `evaluation.tokens`, which counts real tokens
 */
export function evaluationTokensFor(job: Job, { heldOutCount, meanTokens }: RecordSurvey, context: number): number {
  const recordsIn = (tokens: number): number => Math.ceil(tokens / Math.min(context, meanTokens));
  const isChosen = validationSources(job).length > 0 || job.inner.differentialPrivacy !== undefined;
  const usual = context * Math.max(recordsIn(DEFAULT_EVALUATION_TOKENS), isChosen ? MAX_CHOSEN_RECORDS : heldOutCount);
  const { tokens } = job.evaluation;
  const isOwn = !isDefault(job, 'evaluation.tokens') && tokens !== usual;
  // A value that was converted before stays, if it covers all validation records.
  const own = Math.max(tokens, context * Math.min(recordsIn(tokens), heldOutCount));
  return Math.min(MAX_EVALUATION_TOKENS, isOwn ? own : usual);
}

/** Says if validation reads only some of the validation records. */
export function validationSizeNotices(job: Job, records: RecordSurvey | undefined): readonly string[] {
  if (records === undefined || !('packing' in job.data) || job.data.packing) return [];
  const used = Math.max(1, Math.floor(job.evaluation.tokens / job.context));
  if (used >= records.heldOutCount) return [];
  return [
    `Validation uses ${integer(used)} of ${integer(records.heldOutCount)} validation records. To use more, raise evaluation.tokens.`,
  ];
}
