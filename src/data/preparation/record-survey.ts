/** Measures the records of a corpus, and derives a sequence length and the truncation notices from them. */

import { SPLIT_NOTICE } from '../../data/chat/turns.ts';
import type { Corpus, Document } from '../../data/text/corpus.ts';
import { checkPairing } from '../../data/text/encode-pairs.ts';
import { tokenize } from '../../data/text/tokenized-text.ts';
import { distinctIds, isMasked } from '../../data/token-stream.ts';
import type { Tokenizer } from '../../data/tokenizer.ts';
import { HelioError } from '../../util/errors.ts';
import { integer } from '../../util/format.ts';
import { type SampledRecord, sampleRecords } from './record-sample.ts';

export interface RecordSurvey {
  /** Mixed records have the first of their kinds in this list. */
  readonly kind: 'pairs' | 'conversations' | 'completions' | 'text';
  /** Training records or pairs in one epoch. A template that rewrites earlier turns gives one record per answer. */
  readonly count: number;
  readonly heldOutCount: number;
  /** Mean tokens of a training record, or of both records of a pair, before truncation. */
  readonly meanTokens: number;
  /** Tokens of the longest training or held-out record. */
  readonly maxTokens: number;
  /** Whether every record was tokenized. If not, the numbers come from the longest records and an even sample. */
  readonly isExact: boolean;
  /** The token ids in the tokenized training records. */
  readonly tokenIds: ReadonlySet<number>;
  readonly training: readonly MeasuredRecord[];
  readonly heldOut: readonly MeasuredRecord[];
}

interface MeasuredRecord {
  readonly kind: RecordSurvey['kind'];
  readonly source: string;
  /** The number of records that this one represents. */
  readonly weight: number;
  /** Set if the record before it comes from the same conversation. */
  readonly isContinuation?: boolean;
  /** One sequence, or two for a pair. */
  readonly sequences: readonly Sequence[];
}

interface Sequence {
  readonly tokens: number;
  /** The ranges of tokens that are loss targets. */
  readonly targets: readonly (readonly [begin: number, end: number])[];
}

const KINDS = ['pairs', 'conversations', 'completions', 'text'] as const;

/**
 * @param share the part of the training data that the corpus holds; below 1 for a streamed data set
 * @throws HelioError HELIO-1003 if preference pairs are mixed with other records
 */
export function surveyRecords(
  tokenizer: Tokenizer,
  corpus: Pick<Corpus, 'training'> & Partial<Corpus>,
  share = 1,
): RecordSurvey {
  let arePairs: boolean | undefined;
  const check = (document: Document): void => {
    arePairs ??= document.rejected !== undefined;
    checkPairing(document, arePairs);
  };
  const sample = sampleRecords(corpus.training, check, corpus.section).map((r) => ({ ...r, weight: r.weight / share }));
  const heldOutSample = corpus.validation === undefined ? [] : sampleRecords(corpus.validation, check);
  const { records: training, tokens } = measure(tokenizer, sample);
  const heldOut = measure(tokenizer, heldOutSample).records;
  const all = [...training, ...heldOut];
  return {
    kind: KINDS.find((kind) => all.some((record) => record.kind === kind)) ?? 'text',
    count: countOf(training),
    heldOutCount: countOf(heldOut),
    meanTokens: tokensOf(training) / Math.max(1, countOf(training)),
    maxTokens: all.reduce((max, record) => Math.max(max, lengthOf(record)), 0),
    isExact: [...sample, ...heldOutSample].every(({ weight, scale }) => weight === 1 && scale === 1),
    tokenIds: distinctIds(tokens),
    training,
    heldOut,
  };
}

/** One survey of the records of several sources; undefined if there are none. */
export function combineSurveys(surveys: readonly RecordSurvey[]): RecordSurvey | undefined {
  if (surveys.length === 0) return undefined;
  const training = surveys.flatMap((survey) => survey.training);
  return {
    kind: KINDS.find((kind) => surveys.some((survey) => survey.kind === kind))!,
    count: sumOf(surveys, ({ count }) => count),
    heldOutCount: sumOf(surveys, ({ heldOutCount }) => heldOutCount),
    meanTokens: tokensOf(training) / Math.max(1, countOf(training)),
    maxTokens: Math.max(...surveys.map(({ maxTokens }) => maxTokens)),
    isExact: surveys.every(({ isExact }) => isExact),
    tokenIds: new Set(surveys.flatMap(({ tokenIds }) => [...tokenIds])),
    training,
    heldOut: surveys.flatMap(({ heldOut }) => heldOut),
  };
}

function measure(tokenizer: Tokenizer, sample: readonly SampledRecord[]) {
  const sampled = new Map(sample.map((record) => [{ ...record.document }, record]));
  const origins: SampledRecord[] = [];
  const { tokens, documents } = tokenize(tokenizer, sampled.keys(), (document) => origins.push(sampled.get(document)!));
  const sequences = Array.from(documents, (start, i) =>
    sequenceOf(tokens.read(start, (documents[i + 1] ?? tokens.length) - start), origins[i]!.scale),
  );
  const records = origins.flatMap(({ document, weight }, i): MeasuredRecord[] => {
    const kind = kindOf(document);
    const size = kind === 'pairs' ? 2 : 1;
    const record = { kind, source: document.source, weight, sequences: sequences.slice(i, i + size) };
    return i % size === 0 ? [origins[i - 1] === origins[i] ? { ...record, isContinuation: true } : record] : [];
  });
  return { records, tokens };
}

function sequenceOf(ids: Uint32Array, scale: number): Sequence {
  const tokens = Math.round(ids.length * scale);
  // Only plain text is shortened for the sample, and all of it is trained on.
  if (scale !== 1) return { tokens, targets: [[1, tokens]] };
  const targets: [number, number][] = [];
  for (let at = 1; at < tokens; at++) {
    if (isMasked(ids[at]!)) continue;
    if (targets.at(-1)?.[1] === at) targets.at(-1)![1]++;
    else targets.push([at, at + 1]);
  }
  return { tokens, targets };
}

export function kindOf({ rejected, conversation, prompt }: Document): RecordSurvey['kind'] {
  if (rejected !== undefined) return 'pairs';
  if (conversation !== undefined) return 'conversations';
  return prompt === undefined ? 'text' : 'completions';
}

const sumOf = <T>(items: readonly T[], of: (item: T) => number): number => items.reduce((sum, x) => sum + of(x), 0);
const totalOf = (records: readonly MeasuredRecord[], of: (sequence: Sequence) => number): number =>
  Math.round(sumOf(records, ({ weight, sequences }) => weight * sumOf(sequences, of)));
const countOf = (records: readonly MeasuredRecord[]): number => Math.round(sumOf(records, ({ weight }) => weight));
/** Tokens after the last target do not affect the loss, so they need not fit. */
const endOf = ({ targets }: Sequence): number => targets.at(-1)?.[1] ?? 0;
const lengthOf = ({ sequences }: MeasuredRecord): number => Math.max(...sequences.map(endOf));
/** A row holds `context` inputs, and one more token as the last target. */
const lostTokens = (records: readonly MeasuredRecord[], context: number): number =>
  totalOf(records, (sequence) => Math.max(0, endOf(sequence) - context - 1));
const keptTargets = ({ targets }: Sequence, context: number): number =>
  sumOf(targets, ([begin, end]) => Math.max(0, Math.min(end, context + 1) - begin));

export const tokensOf = (records: readonly MeasuredRecord[]): number => totalOf(records, ({ tokens }) => tokens);

/** The loss targets of one epoch, if each record is truncated to `context`. */
export const targetsOf = ({ training }: RecordSurvey, context: number): number =>
  totalOf(training, (sequence) => keptTargets(sequence, context));

/** Every island must fit one record of `context` tokens, so a few outliers do not raise the default above this. */
const USUAL_MAX_CONTEXT = 8192;
const MAX_CONTEXT = 32_768;
const OUTLIER_SHARE = 0.01;
const CONTEXT_MULTIPLE = 16;

/**
 * The default sequence length. It holds every record of up to 8,192 tokens, and grows to at most 32,768 to hold 99 % of
 * the records.
 *
 * @param limit the most positions that the model supports
 */
export function contextFor({ training, heldOut, maxTokens }: RecordSurvey, limit: number): number {
  const longestFirst = [...training, ...heldOut].sort((a, b) => lengthOf(b) - lengthOf(a));
  let outliers = OUTLIER_SHARE * countOf(longestFirst);
  const usual = longestFirst.find(({ weight }) => {
    outliers -= weight;
    return outliers < 0;
  });
  const tokens = Math.max(1, Math.min(maxTokens, USUAL_MAX_CONTEXT), usual === undefined ? 0 : lengthOf(usual));
  return Math.min(limit, MAX_CONTEXT, CONTEXT_MULTIPLE * Math.ceil(tokens / CONTEXT_MULTIPLE));
}

const MAX_LOST_TEXT_SHARE = 0.1;

/** Whether records stay whole by default. Long plain texts are better read in windows than truncated. */
export function keepsWhole({ training }: RecordSurvey, limit: number): boolean {
  const texts = training.filter(({ kind }) => kind === 'text');
  return lostTokens(texts, Math.min(limit, USUAL_MAX_CONTEXT)) <= MAX_LOST_TEXT_SHARE * tokensOf(training);
}

/** Says so if the chat template makes several sequences of a conversation. */
export function splitNotices({ training }: RecordSurvey): readonly string[] {
  const isSplit = training.some(({ isContinuation }) => isContinuation);
  return isSplit ? [`${SPLIT_NOTICE}. Counts of records refer to these sequences.`] : [];
}

/**
 * Reports the records and tokens that are lost when each record is truncated to `context`.
 *
 * @throws HelioError HELIO-1003 when no training target remains
 */
export function truncationNotices(survey: RecordSurvey, context: number): readonly string[] {
  const { training, heldOut, maxTokens, isExact, kind } = survey;
  const all = [...training, ...heldOut];
  const cut = all.filter((record) => lengthOf(record) > context + 1);
  if (cut.length === 0) return [];
  const isEmpty = ({ sequences }: MeasuredRecord): boolean => sequences.some((one) => keptTargets(one, context) === 0);
  const filled = `prompts that fill the context of ${integer(context)} tokens`;
  const longest = `The longest, ${cut.find((record) => lengthOf(record) === maxTokens)!.source}, has ${integer(maxTokens)} tokens`;
  const areEmpty = (records: readonly MeasuredRecord[]): boolean => records.length > 0 && records.every(isEmpty);
  if (areEmpty(training))
    throw new HelioError(
      'HELIO-1003',
      `All documents have ${filled}, so that no answer remains. ${longest}.`,
      'Raise sequenceLength, or shorten the prompts.',
    );
  const some = (records: readonly MeasuredRecord[]): string =>
    `${isExact ? '' : 'About '}${integer(countOf(records))} of ${integer(countOf(all))} ${kind === 'pairs' ? 'pairs' : 'records'}`;
  const empty = cut.filter(isEmpty);
  const remedy = kind === 'text' ? 'set data.packing to true' : 'shorten the records';
  return [
    `${some(cut)} are truncated to the context of ${integer(context)} tokens, so ${integer(lostTokens(all, context))} of ${integer(tokensOf(all))} tokens are never read. ${longest}. Raise sequenceLength if the model allows it, or ${remedy}.`,
    ...(empty.length === 0 ? [] : [`${some(empty)} have ${filled}, so that their answers are not used at all.`]),
    ...(areEmpty(heldOut) ? ['No held-out answer fits the context, so these data give no validation loss.'] : []),
  ];
}
