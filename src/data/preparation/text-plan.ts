/** Decides how a run reads its text. A new run looks at the data for that, and a resumed one obeys its preparation. */

import { statSync } from 'node:fs';
import { withRunTemplate } from '../../coordinator/config/run-tokenizer.ts';
import { withStopTokens } from '../../data/chat/stop-tokens.ts';
import { namedFieldsOf } from '../../data/named-fields.ts';
import { ReadingReport } from '../../data/reading-report.ts';
import type { ReadOptions } from '../../data/text/corpus.ts';
import { type Corpus, TEXT_READER_VERSION } from '../../data/text/corpus.ts';
import { SINGLE_PRECISION_READER } from '../../data/text/field-names.ts';
import { refuseZeroVerdicts } from '../../data/text/record-checks.ts';
import { readsSinglePrecision } from '../../data/text/unpack.ts';
import type { Tokenizer } from '../../data/tokenizer.ts';
import { heldOutShare } from '../../exchange/protocol/run-file/job.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { bytes as bytesText } from '../../util/format.ts';
import { trustedFiles, validationFiles } from '../loading/data-files.ts';
import { streamedDatasetOf } from '../loading/hub-dataset-files.ts';
import { checkDpSgdSplit, openJobCorpus, refuseEmptyDpSgdShard, textNotices } from '../loading/job-data.ts';
import {
  type Reading,
  readingOf,
  runReadOptions,
  splitRuleFor,
  type TextPreparation,
  tokenizerOf,
} from '../loading/preparation.ts';
import { isLargeFineTune } from './epoch-size.ts';
import { copyNotices, needsGrouping, overlapNotices } from './repeated-records.ts';
import { trainTokenizer } from './train-tokenizer.ts';
import { trainingHash } from './training-files.ts';
import { answerNotices, refuseUnlearnedLabels } from './unread-fields.ts';
import { layoutNotices, validationHash } from './validation-files.ts';
import { withValidationFraction } from './validation-size.ts';

/** Everything that determines which documents a run trains and validates on. */
export interface TextPlan {
  /** With the validation fraction that suits the text. */
  readonly job: Job;
  readonly files: readonly string[];
  readonly validation: readonly string[];
  readonly tokenizer: Tokenizer;
  /** The tokenizer's files. */
  readonly preparation: TextPreparation;
  readonly options: ReadOptions;
  /** As it is stored. */
  readonly reading: Pick<Reading, 'reader' | 'ownReader' | 'trainingSha256' | 'validationSha256'>;
  /** Whether islands tokenize records on demand. */
  readonly isLarge: boolean;
}

/** A plan, the text that it has opened, and what a user should know about it. */
export interface OpenedText {
  readonly plan: TextPlan;
  readonly corpus: Corpus;
  readonly notices: readonly string[];
}

const openText = ({
  job,
  files,
  options,
  validation,
}: Pick<TextPlan, 'job' | 'files' | 'options' | 'validation'>): Promise<Corpus> =>
  openJobCorpus(job, files, options, validation);

const ANNOUNCED_BYTES = 2 ** 24;

/** Tells the user why a large text keeps them waiting. */
export function announce(stage: string, files: readonly string[]): void {
  const bytes = files.reduce((sum, file) => sum + statSync(file).size, 0);
  if (bytes > ANNOUNCED_BYTES) process.stderr.write(`${stage} ${bytesText(bytes)} of training data\n`);
}

/** Opens the text of a run that has begun. @throws HelioError if its files have changed */
export async function openStoredText(
  job: Job,
  folder: string,
  stored: TextPreparation | undefined,
): Promise<OpenedText> {
  const [files, validation] = [trustedFiles(job, folder), validationFiles(job, folder)];
  const loaded = stored && tokenizerOf(stored);
  const options = runReadOptions(stored ?? {}, loaded);
  const reading = readingOf({
    reader: stored?.reader,
    ownReader: stored?.ownReader,
    trainingSha256: await trainingHash(job, files, false, stored?.trainingSha256),
    validationSha256: await validationHash(job, validation, stored?.validationSha256),
  });
  announce('reading', files);
  const corpus = await openText({ job, files, options, validation });
  const preparation = stored ?? trainTokenizer(job, [corpus.training]);
  const [tokenizer, isLarge] = [loaded ?? tokenizerOf(preparation), stored?.epoch?.paddedTokens !== undefined];
  return { plan: { job, files, validation, tokenizer, preparation, options, reading, isLarge }, corpus, notices: [] };
}

/**
 * Decides the reader, tokenizer, validation fraction and split rule of a new run. The last two depend on the text, which
 * is opened again whenever one of them changes the split.
 *
 * @param named the tokenizer, unless one is to be trained
 * @param hasTemplate whether `named` already has the run file's chat template
 */
export async function planText(
  asked: Job,
  folder: string,
  named: TextPreparation | undefined,
  hasTemplate: boolean,
): Promise<OpenedText> {
  const [files, validation] = [trustedFiles(asked, folder), validationFiles(asked, folder)];
  const hasSingles = await readsSinglePrecision([...files, ...validation], namedFieldsOf(asked.data));
  const reader = hasSingles ? SINGLE_PRECISION_READER : TEXT_READER_VERSION;
  // A stream holds out rows by their position in its row groups (`hub/dataset-rows.ts`), and shuffles the others.
  const usual = streamedDatasetOf(asked) === undefined ? splitRuleFor(asked) : undefined;
  const loaded = named && tokenizerOf(named);
  const first = { files, validation, options: runReadOptions({ reader, ...(usual && { split: usual }) }, loaded) };
  const trainingSha256 = await trainingHash(asked, files, true, undefined);
  announce('reading', files);
  let corpus = await openText({ ...first, job: asked });
  const notices = await inspect(asked, corpus, first.options);

  const made = named ?? trainTokenizer(asked, [corpus.training]);
  if (!hasTemplate && asked.tokenizer.chatTemplate !== undefined) {
    // The template changes how records are read.
    const templated = await withRunTemplate(asked, folder, made);
    const text = await planText(asked, folder, templated.preparation, true);
    return { ...text, notices: [...templated.notices, ...text.notices] };
  }
  const tokenizer = loaded ?? tokenizerOf(made);

  const job = withValidationFraction(asked, corpus.files, tokenizer, first.options);
  const isLarge = usual === 'stratified' && isLargeFineTune(job, corpus);
  announce('splitting', files);
  if (!isLarge && job !== asked) corpus = await openText({ ...first, job });
  // Without copies, the stratified rule is as good.
  const isGrouped = usual === 'stratified' && (isLarge || (heldOutShare(job) > 0 && needsGrouping(corpus)));
  const options = isGrouped ? ({ ...first.options, split: 'grouped' } as const) : first.options;
  if (isGrouped) corpus = await openText({ ...first, job, options });
  if (usual === 'independent' && !job.data.private) checkDpSgdShards(job, corpus);

  // The run's folder gets the same files, so that a resumed run has the same preparation.
  const preparation = { ...made, ...(made.beside && { beside: withStopTokens(made.beside, tokenizer) }) };
  const validationSha256 = await validationHash(job, validation, undefined);
  const reading = readingOf({ reader, trainingSha256, validationSha256 });
  const aboutSplit = [
    ...(validation.length > 0 ? [...overlapNotices(corpus), ...layoutNotices(corpus)] : []),
    ...(job.data.private ? [] : copyNotices(corpus, options.split, heldOutShare(job))),
  ];
  const plan = { job, files, validation, tokenizer, preparation, options, reading, isLarge };
  return { plan, corpus, notices: [...notices, ...aboutSplit] };
}

/** @returns notices @throws HelioError if the run would not learn the answers or labels of its records */
async function inspect(job: Job, corpus: Corpus, options: ReadOptions): Promise<readonly string[]> {
  await refuseUnlearnedLabels(job, corpus.training.files);
  const report = new ReadingReport();
  const notices = [...textNotices(job, corpus, options, report), ...(await answerNotices(job, corpus.files))];
  refuseZeroVerdicts(report);
  return notices;
}

function checkDpSgdShards(job: Job, corpus: Corpus): void {
  const training = corpus.records?.().count ?? 0;
  checkDpSgdSplit(job, training);
  // Plain text files are divided by bytes, so their shards are checked when they are read.
  const isAllRecords = training > 0 && corpus.files.every(({ kind }) => kind === 'lines');
  if (isAllRecords && training < job.islands) refuseEmptyDpSgdShard(job, job.islands);
}
