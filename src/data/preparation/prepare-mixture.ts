/** Prepares each source of a mixture like the text of a run, with one tokenizer and one sequence length for all. */
import { namedTokenizer, type RunTokenizer, withRunTemplate } from '../../coordinator/config/run-tokenizer.ts';
import { DataError, dataKeysAt } from '../../data/data-keys.ts';
import { type Passages, TEXT_READER_VERSION } from '../../data/text/corpus.ts';
import { sourceJobs, sourcesOf, type TextData, withSourceJobs } from '../../exchange/protocol/run-file/mixture.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../../util/errors.ts';
import { trustedFiles } from '../loading/data-files.ts';
import { streamedDatasetOf } from '../loading/hub-dataset-files.ts';
import { isPacked, openJobCorpus } from '../loading/job-data.ts';
import {
  type Preparation,
  type PreparedSource,
  readingOf,
  runReadOptions,
  splitRuleFor,
  withReading,
} from '../loading/preparation.ts';
import type { DataSummary } from './data-summary.ts';
import { firstStage } from './mixture-schedule.ts';
import { type ReadText, readText, type SettleJob } from './prepare-text.ts';
import { combineSurveys } from './record-survey.ts';
import { sharedFileNotices } from './repeated-records.ts';
import { trainTokenizer } from './train-tokenizer.ts';

/** @throws HelioError that names the source; HELIO-1001 if a resumed run has other sources than it began with */
export async function prepareMixture(
  asked: Job,
  folder: string,
  given: Preparation | undefined,
  isNew: boolean,
  settle: SettleJob = (_, job) => job,
): Promise<DataSummary> {
  const names = sourcesOf(asked).map(({ name }) => name);
  const tokenizer = given?.kind === 'text' ? { preparation: given, notices: [] } : await newTokenizer(asked, folder);
  const stored = isNew ? undefined : (tokenizer.preparation.sources ?? []);
  if (stored !== undefined) requireSameSources(stored, names);
  const texts = await forEachSource(asked, (source, i) => {
    const { draft } = source;
    const own = sourcesOf(asked)[i]!.validationFraction;
    const job =
      draft && own !== undefined
        ? { ...source, draft: { ...draft, written: { ...draft.written, 'data.heldOut': own } } }
        : source;
    return readText(job, folder, withReading(tokenizer.preparation, stored?.[i] ?? {}), isNew);
  });
  requireOneObjective(names, texts);
  const sized = withSourceJobs(
    asked,
    texts.map(({ job }) => job),
  );
  const fitted = isNew ? withPackedText(sized, texts) : sized;
  const surveysOf = (all: readonly Pick<DataSummary, 'records'>[]) =>
    combineSurveys(
      all.flatMap(({ records }, i) => (records && sourcesOf(fitted)[i]!.packing !== true ? [records] : [])),
    );
  const job = settle(surveysOf(texts), fitted);
  const summaries = await forEachSource(job, (source, i) => texts[i]!.summarize(source));
  const sources = sourceJobs(job).map((source, i): PreparedSource => {
    const { preparation, training, targets } = summaries[i]!;
    if (stored?.[i]?.context === job.context) return stored[i];
    const tokensPerRow = Number((targets.perStep / job.batch).toPrecision(8));
    // Unlike windows of one text, rows do not share a token.
    const rows = isPacked(source)
      ? Math.ceil(training / (job.context + 1))
      : Math.round(targets.perEpoch / tokensPerRow);
    return { ...stored?.[i], name: names[i]!, ...readingOf(preparation), context: job.context, rows, tokensPerRow };
  });
  const total = (of: (summary: DataSummary) => number): number => summaries.reduce((sum, each) => sum + of(each), 0);
  const first = summaries.find(({ isChat }) => isChat === true) ?? summaries[0]!;
  const readers = sources.flatMap(({ reader }) => reader ?? []);
  const ownReader = sources.find((source) => source.ownReader !== undefined)?.ownReader;
  const files = texts.map((text) => text.files);
  return {
    ...first,
    preparation: withReading(first.preparation, {
      ...(readers.length > 0 && { reader: Math.max(...readers) }),
      ownReader,
      sources,
    }),
    training: total(({ training }) => training),
    heldOut: total(({ heldOut }) => heldOut),
    targets: {
      perEpoch: sources.reduce((sum, { rows, tokensPerRow }) => sum + rows * tokensPerRow, 0),
      perStep: job.batch * firstStage(job, sources).tokensPerRow,
      ...(summaries.some(({ targets }) => targets.isEstimated) && { isEstimated: true }),
    },
    records: surveysOf(summaries),
    tokenIds: new Set(summaries.flatMap(({ tokenIds = [] }) => [...tokenIds])),
    answeredRecords: summaries.flatMap(({ answeredRecords = [] }) => answeredRecords),
    notices: [
      ...tokenizer.notices,
      ...(isNew ? [...sharedFileNotices(names, files), ...unusedFractionNotices(asked)] : []),
      ...summaries.flatMap(({ notices }, i) => notices.map((notice) => `Source ${names[i]}: ${notice}`)),
    ],
  };
}

const unusedFractionNotices = (job: Job): readonly string[] =>
  sourcesOf(job).flatMap(({ name, validation, validationFraction }) =>
    validation !== undefined && validationFraction !== undefined
      ? [`Source ${name}: validationFraction has no effect because the source has its own validation data. Remove it.`]
      : [],
  );

async function forEachSource<T>(job: Job, read: (source: Job, index: number) => T | Promise<T>): Promise<readonly T[]> {
  const results: T[] = [];
  for (const [i, source] of sourceJobs(job).entries()) {
    try {
      results.push(await read(source, i));
    } catch (error) {
      if (!(error instanceof HelioError)) throw error;
      const { code, what, remedy } =
        error instanceof DataError ? error.withKeys(() => dataKeysAt(`data.sources.${i}`)) : error;
      throw new HelioError(code, `Source ${sourcesOf(job)[i]!.name}: ${what}`, remedy, { cause: error });
    }
  }
  return results;
}

async function newTokenizer(job: Job, folder: string): Promise<RunTokenizer> {
  const trainingText = async (source: Job): Promise<Passages> => {
    const split = streamedDatasetOf(source) === undefined ? { split: splitRuleFor(source) } : {};
    const options = runReadOptions({ reader: TEXT_READER_VERSION, ...split }, undefined);
    return (await openJobCorpus(source, trustedFiles(source, folder), options)).training;
  };
  const plain = namedTokenizer(job, folder) ?? trainTokenizer(job, await forEachSource(job, trainingText));
  return withRunTemplate(job, folder, plain);
}

function requireSameSources(stored: readonly PreparedSource[], names: readonly string[]): void {
  const before = stored.map(({ name }) => name).join(', ');
  if (before !== names.join(', '))
    throw new HelioError(
      'HELIO-1001',
      `data.sources are ${names.join(', ')}, but this run was started with ${before || 'data.paths'}.`,
      'Restore them in its run.yaml, or start a new run. To stop reading a source, give it the weight 0 in a new phase.',
    );
}

function requireOneObjective(names: readonly string[], texts: readonly ReadText[]): void {
  const arePairs = texts.map(({ records }) => records?.kind === 'pairs');
  const [pairs, other] = [arePairs.indexOf(true), arePairs.indexOf(false)];
  if (pairs < 0 || other < 0) return;
  const described = (i: number): string => {
    const { kind = 'text', training = [] } = texts[i]!.records ?? {};
    const place = training[0] === undefined ? '' : ` (as in ${training[0].source})`;
    return `${names[i]} has ${kind === 'pairs' ? 'preference pairs' : kind}${place}`;
  };
  throw new HelioError(
    'HELIO-1003',
    `The source ${described(pairs)}, but ${described(other)}.`,
    'A run trains either on pairs, with DPO, or on other records. Fine-tune first, then run DPO with the result as model.base.',
  );
}

/** Running text is packed beside records that may stay whole: it would otherwise be truncated, or split them. */
function withPackedText(job: Job, texts: readonly ReadText[]): Job {
  const hasAnswers = texts.some(({ records }) => records !== undefined && records.kind !== 'text');
  const hasRecords = texts.some(({ records }) => records !== undefined);
  const sources = sourcesOf(job).map((source, i) => {
    const { records } = texts[i]!;
    const isRunning = records === undefined ? hasRecords : records.kind === 'text' && hasAnswers;
    return isRunning ? { ...source, packing: source.packing ?? true } : source;
  });
  return { ...job, data: { ...(job.data as TextData), sources } };
}
