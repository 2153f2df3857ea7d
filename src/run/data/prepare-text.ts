import { statSync } from 'node:fs';
import { namedTokenizer, withRunTemplate } from '../../config/run-tokenizer.ts';
import { trainBpe } from '../../data/bpe-training.ts';
import { withStopTokens } from '../../data/chat/stop-tokens.ts';
import { namedFieldsOf } from '../../data/named-fields.ts';
import { ReadingReport } from '../../data/reading-report.ts';
import type { SplitRule } from '../../data/row-order.ts';
import { type Corpus, type Document, type Passages, TEXT_READER_VERSION } from '../../data/text/corpus.ts';
import { SINGLE_PRECISION_READER } from '../../data/text/field-names.ts';
import { refuseZeroVerdicts } from '../../data/text/record-checks.ts';
import { type TokenizedText, tokenize } from '../../data/text/tokenized-text.ts';
import { readsSinglePrecision } from '../../data/text/unpack.ts';
import { distinctIds, targetsIn } from '../../data/token-stream.ts';
import type { Tokenizer } from '../../data/tokenizer.ts';
import { trustedFiles, validationFiles } from '../../data-loading/data-files.ts';
import { cachedShareOf, streamedDatasetOf } from '../../data-loading/hub-dataset-files.ts';
import {
  checkDpSgdSplit,
  checkText,
  isPacked,
  openJobCorpus,
  refuseEmptyDpSgdShard,
  textNotices,
} from '../../data-loading/job-data.ts';
import {
  type EpochSize,
  type Preparation,
  type Reading,
  runReadOptions,
  splitRuleFor,
  type TextPreparation,
  tokenizerOf,
  withReading,
} from '../../data-loading/preparation.ts';
import { hasValidationData, heldOutShare } from '../../protocol/run-file/job.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { HelioError } from '../../util/errors.ts';
import { bytes as bytesText } from '../../util/format.ts';
import type { DataSummary } from './data-summary.ts';
import {
  countRows,
  countsEpochs,
  epochNotices,
  isCountedWhole,
  isLargeFineTune,
  measureEpoch,
  onDemandSize,
} from './epoch-size.ts';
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
import { copyNotices, needsGrouping, overlapNotices, type SplitFiles } from './repeated-records.ts';
import { trainingHash } from './training-files.ts';
import { answerNotices, refuseUnlearnedLabels } from './unread-fields.ts';
import { layoutNotices, validationHash } from './validation-files.ts';
import { withValidationFraction } from './validation-size.ts';

export { namedTokenizer };

/** Vocabulary size of a newly trained tokenizer, if the run file sets none and the text is long enough. */
export const DEFAULT_VOCABULARY = 1024;
/** Maximum text for tokenizer training, sampled evenly from the corpus. */
const TOKENIZER_BYTES = 64 * 2 ** 20;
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
  const { job, records, summarize } = await readText(asked, folder, given, isNew, false);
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

/** @param isSource whether the text is a source of a mixture, whose labels are metadata */
export async function readText(
  asked: Job,
  folder: string,
  given: Preparation | undefined,
  isNew: boolean,
  isSource = true,
): Promise<ReadText> {
  const files = trustedFiles(asked, folder);
  const existing = given?.kind === 'text' ? given : namedTokenizer(asked, folder);
  const loaded = existing && tokenizerOf(existing);
  // A stream holds out rows by their position in its row groups (`hub/dataset-rows.ts`), and shuffles the others.
  const usual = isNew ? (streamedDatasetOf(asked) === undefined ? splitRuleFor(asked) : undefined) : existing?.split;
  const validation = validationFiles(asked, folder);
  const field = namedFieldsOf(asked.data);
  const hasSingles = isNew && (await readsSinglePrecision([...files, ...(validation ?? [])], field));
  const newest = hasSingles ? SINGLE_PRECISION_READER : TEXT_READER_VERSION;
  const options = runReadOptions(
    { reader: isNew ? newest : (existing?.reader ?? 1), ...(usual && { split: usual }) },
    loaded,
  );
  const trainingSha256 = await trainingHash(asked, files, isNew, existing?.trainingSha256);
  const bytes = files.reduce((sum, file) => sum + statSync(file).size, 0);
  const announce = (stage: string): unknown =>
    bytes > ANNOUNCED_BYTES && process.stderr.write(`${stage} ${bytesText(bytes)} of training data\n`);
  announce('reading');
  let corpus = await openJobCorpus(asked, files, options, validation);
  if (isNew) await refuseUnlearnedLabels(asked, corpus.training.files);
  const report = new ReadingReport();
  const notices = isNew
    ? [...textNotices(asked, corpus, options, report), ...(await answerNotices(asked, corpus.files))]
    : [];
  refuseZeroVerdicts(report);
  const made = existing ?? trainTokenizer(asked, [corpus.training]);
  if (given === undefined && asked.tokenizer.chatTemplate !== undefined) {
    // The template changes how records are read, so the data are opened again.
    const templated = await withRunTemplate(asked, folder, made);
    const text = await readText(asked, folder, templated.preparation, isNew, isSource);
    return { ...text, summarize: (settled) => withNotices(templated.notices, text.summarize(settled)) };
  }
  const tokenizer = loaded ?? tokenizerOf(made);
  const job = isNew ? withValidationFraction(asked, corpus.files, tokenizer, options) : asked;
  const isLarge = isNew
    ? usual === 'stratified' && isLargeFineTune(job, corpus)
    : existing?.epoch?.paddedTokens !== undefined;
  const { reader, ownReader }: Reading = isNew ? { reader: newest } : (existing ?? {});
  const reopen = (split: SplitRule | undefined): Promise<Corpus> =>
    openJobCorpus(job, files, { ...options, version: reader ?? 1, split }, validation);
  announce('splitting');
  if (isNew && !isLarge && job !== asked) corpus = await reopen(usual);
  // Without copies, the stratified rule is as good.
  const rule =
    isNew && usual === 'stratified' && (isLarge || (heldOutShare(job) > 0 && needsGrouping(corpus)))
      ? 'grouped'
      : usual;
  if (rule !== usual) corpus = await reopen(rule);
  if (isNew && rule === 'independent' && !job.data.private) {
    const training = corpus.records?.().count ?? 0;
    checkDpSgdSplit(job, training);
    // Plain text files are divided by bytes, so their shards are checked when they are read.
    const isAllRecords = training > 0 && corpus.files.every(({ kind }) => kind === 'lines');
    if (isAllRecords && training < job.islands) refuseEmptyDpSgdShard(job, job.islands);
  }
  // The run's folder gets the same files, so that a resumed run has the same preparation.
  const beside = isNew && made.beside !== undefined ? { beside: withStopTokens(made.beside, tokenizer) } : {};
  const split = corpus.files.some(({ kind }) => kind === 'lines') ? rule : undefined;
  const validationSha256 = await validationHash(job, validation, isNew ? undefined : existing?.validationSha256);
  const survey = (): RecordSurvey => surveyRecords(tokenizer, corpus, cachedShareOf(job));
  announce('measuring');
  const records = hasRecords(job, corpus) ? survey() : undefined;
  const summarize: ReadText['summarize'] = (settled) => {
    checkPairs(settled, records);
    const stored = isNew ? undefined : existing?.epoch;
    const unit = isPacked(settled) ? 'tokens' : 'records';
    let epoch = stored?.unit === unit && stored.bytes === corpus.training.bytes ? stored : undefined;
    let isEstimated = cachedShareOf(job) < 1;
    const count: CountEpoch = () => {
      if (isLarge && unit === 'records') {
        epoch ??= countRows(tokenizer, corpus);
        return epoch;
      }
      epoch ??= countsEpochs(settled) ? measureEpoch(tokenizer, corpus, unit) : undefined;
      isEstimated ||= epoch === undefined || !isCountedWhole(epoch);
      return epoch;
    };
    const unpacked = isPacked(settled) ? undefined : withExactCount(records ?? survey(), corpus, count, isLarge);
    const summary =
      unpacked === undefined
        ? packedSummary(settled, tokenizer, corpus, records, count)
        : recordSummary(settled, unpacked);
    const isOnDemand = isNew && isLarge && unpacked !== undefined;
    const kept = isOnDemand ? onDemandSize(corpus, unpacked, summary.training) : isNew ? epoch : stored;
    checkText(summary.training, settled, 'The training text');
    if (hasValidationData(job)) checkText(summary.heldOut, settled, 'The held-out text');
    const examples = hasValidationData(job) ? corpus.validation : corpus.training;
    return {
      preparation: withReading(
        { ...made, ...beside, endOfText: tokenizer.endOfText },
        { reader, ownReader, split, epoch: kept, validationSha256, trainingSha256 },
      ),
      sizes: { kind: 'text', vocabularySize: tokenizer.vocabularySize },
      ...summary,
      targets: { ...summary.targets, ...(isEstimated && { isEstimated }) },
      records: records && (unpacked ?? records),
      ...openingOf(examples),
      ...(records && { answeredRecords: answeredRecordsOf(examples) }),
      notices: [
        ...notices,
        ...(isNew && validation.length > 0 ? [...overlapNotices(corpus), ...layoutNotices(corpus)] : []),
        ...(isNew && !job.data.private ? copyNotices(corpus, rule, heldOutShare(job)) : []),
        ...(isNew && records ? splitNotices(records) : []),
        ...summary.notices,
        ...(isNew && epoch && !(isLarge && unit === 'records') ? epochNotices(epoch) : []),
      ],
    };
  };
  const validated = heldOutShare(job) > 0 ? files : validation;
  return { job, records, files: { trained: files, validated }, summarize };
}

const withNotices = <T extends DataSummary>(first: readonly string[], summary: T): T => ({
  ...summary,
  notices: [...first, ...summary.notices],
});

const ANNOUNCED_BYTES = 2 ** 24;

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

const ANSWERED_RECORDS = 32;

function answeredRecordsOf(passages: Passages): readonly Document[] {
  const first: Document[] = [];
  for (const document of passages.documents()) if (first.push(document) >= ANSWERED_RECORDS) break;
  return first.filter(({ prompt, conversation }) => (prompt ?? conversation) !== undefined);
}

/** The default prompt for samples, taken from validation text so that the model has not seen its continuation. */
function openingOf(heldOut: Passages): Pick<DataSummary, 'opening' | 'isChat'> {
  for (const { text, prompt, conversation } of heldOut.documents()) {
    const question = conversation?.messages.find(({ role }) => role === 'user')?.content;
    if (typeof question === 'string' && question !== '')
      return { opening: question.slice(0, QUESTION_CHARACTERS), isChat: true };
    const words = (prompt ?? text).trim().split(/\s+/u).slice(0, OPENING_WORDS).join(' ');
    // Limits text in languages without spaces, and cuts by code point.
    const opening = [...words].slice(0, OPENING_CHARACTERS).join('');
    if (opening !== '') return { opening };
  }
  return {};
}
const OPENING_WORDS = 4;
const OPENING_CHARACTERS = 60;
const QUESTION_CHARACTERS = 1_000;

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

/** Each text supplies an equal part of the sample, as far as its size allows. Weights may change later. */
export function trainTokenizer({ tokenizer }: Job, texts: readonly Passages[]): TextPreparation {
  const vocabularySize = 'path' in tokenizer ? undefined : tokenizer.vocabularySize;
  const trained = trainBpe(
    sampleEvenly(texts),
    vocabularySize ?? DEFAULT_VOCABULARY,
    vocabularySize === undefined ? 'fewer' : 'refuse',
  );
  return { kind: 'text', tokenizerJson: `${JSON.stringify(trained)}\n` };
}

/** An even sample of about {@link TOKENIZER_BYTES}. */
function* sampleEvenly(texts: readonly Passages[]): Generator<string> {
  for (const passages of texts) {
    const share = Math.min(1, TOKENIZER_BYTES / texts.length / passages.bytes);
    let due = 0;
    for (const { text, prompt = '' } of passages.documents()) {
      due += share;
      if (due < 1) continue;
      due -= 1;
      yield prompt + text;
    }
  }
}
