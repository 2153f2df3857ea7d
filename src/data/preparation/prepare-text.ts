import { namedTokenizer } from '../../coordinator/config/run-tokenizer.ts';
import type { Corpus, Document, Passages } from '../../data/text/corpus.ts';
import { type TokenizedText, tokenize } from '../../data/text/tokenized-text.ts';
import { distinctIds, targetsIn } from '../../data/token-stream.ts';
import type { Tokenizer } from '../../data/tokenizer.ts';
import { hasValidationData, heldOutShare } from '../../exchange/protocol/run-file/job.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../../util/errors.ts';
import { cachedShareOf } from '../loading/hub-dataset-files.ts';
import { checkText, isPacked } from '../loading/job-data.ts';
import { type EpochSize, type Preparation, type TextPreparation, withReading } from '../loading/preparation.ts';
import type { DataSummary } from './data-summary.ts';
import { countRows, countsEpochs, epochNotices, isCountedWhole, measureEpoch, onDemandSize } from './epoch-size.ts';
import { MAX_SCANNED_BYTES } from './record-sample.ts';
import {
  kindOf,
  type RecordSurvey,
  splitNotices,
  surveyRecords,
  targetsOf,
  tokensOf,
  truncationNotices,
} from './record-survey.ts';
import type { SplitFiles } from './repeated-records.ts';
import { answeredRecordsOf, openingOf } from './text-opening.ts';
import { announce, type OpenedText, openStoredText, planText } from './text-plan.ts';

/** Text that is tokenized to estimate the corpus's token count. */
const SAMPLE_BYTES = 2 ** 20;

/** Completes a job with the defaults that depend on its records. `records` is undefined for plain text. */
export type SettleJob = (records: RecordSurvey | undefined, job: Job) => Job;

export async function prepareText(
  asked: Job,
  folder: string,
  given: Preparation | undefined,
  isNew: boolean,
  settle: SettleJob = (_, job) => job,
): Promise<DataSummary> {
  if (!isNew && given?.kind === 'text' && given.sources !== undefined)
    throw new HelioError(
      'HELIO-1001',
      'This run was started with data.sources, which its run.yaml no longer has.',
      'Restore them, or start a new run.',
    );
  const { job, records, summarize } = await readText(asked, folder, given, isNew);
  return summarize(settle(records, job));
}

/** A text that is opened and surveyed. Its size in rows depends on settings that follow from the survey. */
export interface ReadText {
  /** With the validation fraction that suits the text. */
  readonly job: Job;
  readonly records: RecordSurvey | undefined;
  readonly files: SplitFiles;
  summarize(settled: Job): DataSummary & { readonly preparation: TextPreparation };
}

export async function readText(
  asked: Job,
  folder: string,
  given: Preparation | undefined,
  isNew: boolean,
): Promise<ReadText> {
  const existing = given?.kind === 'text' ? given : namedTokenizer(asked, folder);
  const text = await (isNew
    ? planText(asked, folder, existing, given !== undefined)
    : openStoredText(asked, folder, existing));
  const { job, files, validation, tokenizer } = text.plan;
  announce('measuring', files);
  const records = hasRecords(job, text.corpus) ? surveyRecords(tokenizer, text.corpus, cachedShareOf(job)) : undefined;
  return {
    job,
    records,
    files: { trained: files, validated: heldOutShare(job) > 0 ? files : validation },
    summarize: (settled) => summarize(settled, text, records, isNew),
  };
}

/** Measures an opened text under the run's final settings. A resumed run keeps the epoch size that it has stored. */
function summarize(
  settled: Job,
  { plan, corpus, notices }: OpenedText,
  records: RecordSurvey | undefined,
  isNew: boolean,
): ReturnType<ReadText['summarize']> {
  checkPairs(settled, records);
  const { job, tokenizer, preparation, isLarge } = plan;
  const stored = isNew ? undefined : preparation.epoch;
  const unit = isPacked(settled) ? 'tokens' : 'records';
  const countsRows = isLarge && unit === 'records';
  let epoch = stored?.unit === unit && stored.bytes === corpus.training.bytes ? stored : undefined;
  let isEstimated = cachedShareOf(job) < 1;
  const count: CountEpoch = () => {
    if (countsRows) epoch ??= countRows(tokenizer, corpus);
    else {
      epoch ??= countsEpochs(settled) ? measureEpoch(tokenizer, corpus, unit) : undefined;
      isEstimated ||= epoch === undefined || !isCountedWhole(epoch);
    }
    return epoch;
  };
  const unpacked = isPacked(settled)
    ? undefined
    : withExactCount(records ?? surveyRecords(tokenizer, corpus, cachedShareOf(job)), corpus, count, isLarge);
  const summary =
    unpacked === undefined
      ? packedSummary(settled, tokenizer, corpus, records, count)
      : recordSummary(settled, unpacked);
  checkText(summary.training, settled, 'The training text');
  if (hasValidationData(job)) checkText(summary.heldOut, settled, 'The held-out text');

  const measured = isNew && countsRows ? onDemandSize(corpus, unpacked!, summary.training) : epoch;
  const split = corpus.files.some(({ kind }) => kind === 'lines') ? plan.options.split : undefined;
  const examples = hasValidationData(job) ? corpus.validation : corpus.training;
  return {
    preparation: withReading(
      { ...preparation, endOfText: tokenizer.endOfText },
      { ...plan.reading, split, epoch: isNew ? measured : stored },
    ),
    sizes: { kind: 'text', vocabularySize: tokenizer.vocabularySize },
    ...summary,
    targets: { ...summary.targets, ...(isEstimated && { isEstimated }) },
    records: records && (unpacked ?? records),
    ...openingOf(examples),
    ...(records && { answeredRecords: answeredRecordsOf(examples) }),
    notices: [
      ...notices,
      ...(isNew && records ? splitNotices(records) : []),
      ...summary.notices,
      ...(isNew && epoch && !countsRows ? epochNotices(epoch) : []),
    ],
  };
}

/** Records that are read to tell a pretraining corpus, which needs no survey, from prompts and answers. */
const PROBED_RECORDS = 10_000;

function hasRecords(job: Job, { files, training }: Corpus): boolean {
  if (files.every(({ kind }) => kind === 'text')) return false;
  if (job.model.base !== undefined || !isPacked(job)) return true;
  let probed = 0;
  for (const document of training.documents()) {
    if (kindOf(document) !== 'text') return true;
    if (++probed === PROBED_RECORDS) break;
  }
  return false;
}

/** @throws HelioError HELIO-1001 if the job and its data disagree about preference pairs */
function checkPairs(job: Job, records: RecordSurvey | undefined): void {
  const arePairs = records?.kind === 'pairs';
  if (arePairs !== (job.dpo !== undefined))
    throw new HelioError(
      'HELIO-1001',
      arePairs
        ? 'The data are preference pairs, but the run does not use DPO.'
        : 'dpo is set, but the data are not preference pairs.',
      arePairs ? 'Start a new run with `dpo: {}`.' : 'Remove dpo, or give records with "chosen" and "rejected".',
    );
  if (arePairs && isPacked(job))
    throw new HelioError('HELIO-1001', 'data.packing is true, but DPO compares whole answers.', 'Remove data.packing.');
}

type TextSummary = Pick<DataSummary, 'training' | 'heldOut' | 'targets' | 'tokenIds' | 'notices'>;

/** Replaces an estimate, if the run's length depends on it. */
type CountEpoch = () => EpochSize | undefined;

/** A survey counts the lines that it scans, but a conversation may give several records. */
function withExactCount(
  records: RecordSurvey,
  { training }: Corpus,
  count: CountEpoch,
  isLarge: boolean,
): RecordSurvey {
  const isCounted =
    !isLarge && (records.isExact || (records.kind !== 'conversations' && training.bytes <= MAX_SCANNED_BYTES));
  const epoch = isCounted ? undefined : count();
  return { ...records, count: epoch?.count ?? records.count };
}

function packedSummary(
  job: Job,
  tokenizer: Tokenizer,
  corpus: Corpus,
  records: RecordSurvey | undefined,
  count: CountEpoch,
): TextSummary {
  const { tokens, sample, isExact } = estimateTokens(tokenizer, corpus.training);
  const training = (isExact ? undefined : count()?.count) ?? Math.round(tokens / cachedShareOf(job));
  const share = targetsIn(sample.tokens) / sample.tokens.length;
  const splits = `data.packing is true, so the records are concatenated and split into windows of ${job.context} tokens: an answer can lose its prompt and attend to other records. Set data.packing to false to keep each record whole.`;
  return {
    training,
    heldOut: estimateTokens(tokenizer, corpus.validation).tokens,
    targets: { perEpoch: Math.round(training * share), perStep: job.batch * job.context * share },
    tokenIds: distinctIds(sample.tokens),
    notices: records === undefined || records.kind === 'text' ? [] : [splits],
  };
}

function recordSummary({ batch, context }: Job, records: RecordSurvey): TextSummary {
  const perEpoch = targetsOf(records, context);
  return {
    training: tokensOf(records.training),
    heldOut: tokensOf(records.heldOut),
    targets: { perEpoch, perStep: (batch * perEpoch) / records.count },
    tokenIds: records.tokenIds,
    notices: truncationNotices(records, context),
  };
}

/** Counts tokens: exactly for a short text, and by extrapolating from the beginning for a long one. */
function estimateTokens(
  tokenizer: Tokenizer,
  passages: Passages,
): { readonly tokens: number; readonly sample: TokenizedText; readonly isExact: boolean } {
  const beginning: Document[] = [];
  let bytes = 0;
  for (const document of passages.documents()) {
    beginning.push(document);
    bytes += Buffer.byteLength(document.text) + Buffer.byteLength(document.prompt ?? '');
    if (bytes > SAMPLE_BYTES) break;
  }
  const sample = tokenize(tokenizer, beginning);
  const { length } = sample.tokens;
  const isExact = bytes <= SAMPLE_BYTES;
  return { tokens: isExact ? length : Math.round((length * passages.bytes) / bytes), sample, isExact };
}
