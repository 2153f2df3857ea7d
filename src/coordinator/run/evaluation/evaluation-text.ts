/** Reads the text that `eval` scores, and cuts it into sequences. Whatever is left out is reported with counts. */

import type { Batch } from '../../../data/batches.ts';
import { textOf } from '../../../data/chat/conversation.ts';
import { SPLIT_NOTICE } from '../../../data/chat/turns.ts';
import { DataError } from '../../../data/data-keys.ts';
import { checkText, isPacked, openValidationText, textNotices } from '../../../data/loading/job-data.ts';
import { type Reading, readOptionsOf, runReadOptions } from '../../../data/loading/preparation.ts';
import { fieldKeysOf, type NamedFields, namedFieldsOf } from '../../../data/named-fields.ts';
import { mixedSplitNotices } from '../../../data/preparation/folder-data.ts';
import { type Document, type Passages, TEXT_READER_VERSION } from '../../../data/text/corpus.ts';
import { type TokenizedText, tokenizePassages } from '../../../data/text/tokenized-text.ts';
import { isMasked, MASKED, type TokenStream, targetsIn } from '../../../data/token-stream.ts';
import type { Tokenizer } from '../../../data/tokenizer.ts';
import { sourceJobs } from '../../../exchange/protocol/run-file/mixture.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { heldOutBatches } from '../../../island/node/data/island-data.ts';
import { count, integer } from '../../../util/format.ts';
import { shellWord } from '../../../util/platform/shell.ts';
import { scratchFolder } from '../../../util/scratch-folder.ts';
import { stateFolder } from '../../../util/state-folder.ts';
import { parseRunFile, resolveJob } from '../../config/run-file.ts';
import { storedReaderVersion } from '../prepare/prepare-run.ts';

/** One sequence, or the chosen and the rejected one of a preference pair. Each has a target. */
export type Item = readonly Uint32Array[];

export interface EvaluationText {
  items(): Iterable<Item>;
  /** An upper bound on the positions that a sequence needs. */
  readonly maxLength: number;
  readonly tokensPerCharacter: number;
  readonly notices: readonly string[];
  /** The text of each source of a data mixture, and its weight in the loss. */
  readonly sources?: readonly { readonly name: string; readonly weight: number; readonly text: EvaluationText }[];
}

export interface TextOptions {
  /** The maximum number of tokens to evaluate, with prompts. */
  readonly tokens?: number;
  /** The maximum length of a record, and the length of the windows of plain text. */
  readonly sequenceLength?: number;
  /** The field of the records that holds the text. */
  readonly field?: string;
  /** The fields that hold a prompt and its answer. Both are set, or neither. */
  readonly promptField?: string;
  readonly completionField?: string;
}

/** The defaults depend on the kind of file alone, so that scores are comparable across models and runs. */
const DEFAULTS = {
  text: { context: 1_024, tokens: 32_768 },
  records: { context: 16_384, tokens: 262_144 },
} as const;

const targetsOf = (sequence: Uint32Array): number =>
  sequence.reduce((sum, token, place) => sum + Number(place > 0 && !isMasked(token)), 0);

/** The targets that the loss counts: of a preference pair, those of the chosen answer. */
export const targetsOfText = (text: EvaluationText): number =>
  Array.from(text.items(), ([first]) => targetsOf(first!)).reduce((sum, each) => sum + each, 0);

/** A run's held-out text in the sequences of its validation, so that the loss is the one that the run reported. */
export async function heldOutText(
  job: Job,
  folder: string,
  tokenizer: Tokenizer,
  maxTokens = job.evaluation.tokens,
): Promise<EvaluationText> {
  const stored = storedReaderVersion(folder);
  if (stored.sources === undefined) return sourceText(job, folder, tokenizer, stored, maxTokens);
  const sources: NonNullable<EvaluationText['sources']>[number][] = [];
  for (const [i, source] of sourceJobs(job).entries()) {
    const prepared = stored.sources[i]!;
    const text = await sourceText(source, folder, tokenizer, prepared, maxTokens, stored.sources.length);
    sources.push({ name: prepared.name, weight: prepared.validationWeight!, text });
  }
  return {
    *items() {
      for (const { text } of sources) yield* text.items();
    },
    maxLength: job.context,
    tokensPerCharacter: 1 / sources.reduce((sum, { weight, text }) => sum + weight / text.tokensPerCharacter, 0),
    notices: sources.flatMap(({ name, text }) => text.notices.map((notice) => `Source ${name}: ${notice}`)),
    sources,
  };
}

/** @param sources how many share `allTokens` equally */
async function sourceText(
  job: Job,
  folder: string,
  tokenizer: Tokenizer,
  reading: Reading,
  allTokens: number,
  sources = 1,
): Promise<EvaluationText> {
  const maxTokens = allTokens / sources;
  const text = tokenized(
    tokenizer,
    await openValidationText(job, folder, undefined, runReadOptions(reading, tokenizer)),
  );
  checkText(text.tokens.length, job, "The run's held-out text");
  const batches = heldOutBatches(job, text, maxTokens);
  function* items(): Generator<Item> {
    for (const batch of batches) yield* itemsOf(batch);
  }
  const notices: string[] = [];
  const records = isPacked(job) ? [] : recordsOf(text, job.dpo !== undefined);
  const all = isPacked(job) ? Math.floor((text.tokens.length - 1) / job.context) : records.length;
  let used = 0;
  for (const _ of items()) used++;
  const cut = records.filter((spans) => spans.some(({ length }) => length > job.context + 1)).length;
  if (cut > 0)
    notices.push(
      `Truncated to the run's context of ${integer(job.context)} tokens: ${integer(cut)} of ${count(all, 'held-out record')}. With --data FILE, records stay whole.`,
    );
  if (used < all)
    notices.push(
      `Evaluating ${integer(used)} of ${count(all, 'held-out sequence')}.${all * job.context > maxTokens ? ` For all, pass --tokens ${sources * all * job.context}.` : ''}`,
    );
  return { items, maxLength: job.context, tokensPerCharacter: targetsIn(text.tokens) / text.characters, notices };
}

function itemsOf({ input, targets, weights, shape, pairs }: Batch): readonly Item[] {
  const [rows, context] = shape as readonly [number, number];
  const sequences = Array.from({ length: rows }, (_, row) => {
    const begin = row * context;
    const length = weights.subarray(begin, begin + context).lastIndexOf(1) + 2;
    return Uint32Array.from({ length }, (_, i) =>
      i === 0 ? Number(input[begin]) : Number(targets[begin + i - 1]) + (weights[begin + i - 1] === 0 ? MASKED : 0),
    );
  });
  if (pairs !== undefined) return Array.from({ length: pairs }, (_, i) => sequences.slice(2 * i, 2 * i + 2));
  return sequences.filter(({ length }) => length > 1).map((sequence) => [sequence]);
}

interface Span {
  readonly tokens: TokenStream;
  readonly begin: number;
  readonly length: number;
}

const read = ({ tokens, begin, length }: Span): Uint32Array => tokens.read(begin, length);
const targetsInSpans = (spans: readonly Span[]): number => spans.reduce((sum, span) => sum + targetsOf(read(span)), 0);

/**
 * The text of the user's files. Each record is one sequence, and plain text is cut into windows that score each token once.
 *
 * @param positions the model's context
 * @param runField the fields that the run names. A text field applies only to files that cannot be read without it,
 * and a prompt and its answer apply to all files that have them.
 */
export async function textOfFiles(
  files: readonly string[],
  tokenizer: Tokenizer,
  positions: number,
  options: TextOptions,
  runField?: NamedFields,
): Promise<EvaluationText> {
  const named = namedFieldsOf(options);
  const { passages, notices } = await openPassages(files, tokenizer, named, runField);
  const plain = new Set(passages.files.filter(({ kind }) => kind === 'text').map(({ name }) => name));
  const kindOf = ({ source, rejected }: Document) =>
    plain.has(source) ? 'text' : rejected === undefined ? 'records' : 'pairs';
  const hasRecords = passages.files.some(({ kind }) => kind !== 'text');
  if (named !== undefined && !hasRecords)
    notices.push(
      `${typeof named === 'string' ? '--field' : '--prompt-field'} has no effect, because the files are plain text.`,
    );
  let all: readonly (readonly Span[])[] = [];
  let [targets, characters] = [0, 0];
  for (const kind of ['text', 'records', 'pairs'] as const) {
    if (kind === 'text' ? plain.size === 0 : !hasRecords) continue;
    const text = tokenized(tokenizer, passages, (document) => kindOf(document) === kind);
    const context =
      options.sequenceLength ?? Math.min(positions, DEFAULTS[kind === 'text' ? 'text' : 'records'].context);
    const records = recordsOf(text, kind === 'pairs');
    const isSplit = kind === 'records' && records.length > text.records;
    if (isSplit)
      notices.push(`${SPLIT_NOTICE}: ${count(text.records, 'record')} give ${count(records.length, 'sequence')}.`);
    const limit = { context, positions, prefix: tokenizer.before.length, unit: isSplit ? 'sequence' : 'record' };
    all = all.concat(
      kind === 'text' ? records.flatMap(([span]) => windowsOf(span!, context)) : fitted(records, limit, notices),
    );
    if (kind === 'text' && all.length > records.length)
      notices.push(`Plain text is scored in windows of ${integer(context)} tokens (--sequence-length).`);
    targets += targetsIn(text.tokens);
    characters += text.characters;
  }
  const used = sampled(all, options.tokens ?? DEFAULTS[hasRecords ? 'records' : 'text'].tokens, notices);
  return {
    *items() {
      for (const spans of used) yield spans.map(read);
    },
    maxLength: used.flat().reduce((max, { length }) => Math.max(max, length - 1), 0),
    tokensPerCharacter: targets / characters,
    notices,
  };
}

async function openPassages(
  files: readonly string[],
  tokenizer: Tokenizer,
  field: NamedFields | undefined,
  runField: NamedFields | undefined,
): Promise<{ readonly passages: Passages; readonly notices: string[] }> {
  const reading = readOptionsOf(TEXT_READER_VERSION, tokenizer);
  const open = async (named: NamedFields | undefined, ...more: readonly string[]) => {
    // The reader takes only the fields from this job.
    const job = resolveJob(
      parseRunFile(JSON.stringify({ data: { paths: 'text.txt', ...fieldKeysOf(named) } }), 'eval'),
      'eval',
    );
    try {
      const passages = await openValidationText(job, '', files, reading);
      const read = textNotices(job, passages, reading);
      const fields = passages.files.some(({ kind }) => kind === 'lines') ? more : [];
      return { passages, notices: [...mixedSplitNotices(files, process.cwd()), ...read, ...fields] };
    } catch (error) {
      throw error instanceof DataError
        ? error.withKeys((keys) => ({
            ...keys,
            paths: '--data',
            field: '--field',
            promptField: '--prompt-field',
            completionField: '--completion-field',
          }))
        : error;
    }
  };
  if (field !== undefined || runField === undefined) return open(field);
  if (typeof runField === 'object') {
    const flags = `--prompt-field ${shellWord(runField.prompt)} --completion-field ${shellWord(runField.completion)}`;
    return open(runField, `Reading the run's prompt and answer fields. For another model, pass ${flags}.`).catch(
      (error: unknown) =>
        open(undefined, `The run's prompt and answer fields do not fit these files (${flags}).`).catch(() =>
          Promise.reject(error),
        ),
    );
  }
  return open(
    undefined,
    `The run's field "${runField}" is not applied to these files. To apply it, pass --field ${runField}.`,
  ).catch((error: unknown) =>
    open(runField, `Reading the run's field "${runField}". For another model, pass --field ${runField}.`).catch(() =>
      Promise.reject(error),
    ),
  );
}

/** A large text is tokenized into scratch files in the state folder, so that it is never fully in memory. */
function tokenized(
  tokenizer: Tokenizer,
  passages: Passages,
  isWanted = (_: Document) => true,
): TokenizedText & { readonly characters: number; readonly records: number } {
  let [characters, records] = [0, 0];
  function* documents(): Generator<Document> {
    for (const document of passages.documents()) {
      if (!isWanted(document)) continue;
      records++;
      for (const { text, conversation } of [document, ...(document.rejected ? [document.rejected] : [])])
        characters += (conversation === undefined ? text : textOf(conversation, 'targets')).length;
      yield document;
    }
  }
  let scratch: string | undefined;
  const cache = {
    key: 'eval',
    get folder(): string {
      scratch ??= scratchFolder(stateFolder(process.env), 'eval');
      return scratch;
    },
  };
  return { ...tokenizePassages(tokenizer, { ...passages, documents }, cache), characters, records };
}

function recordsOf({ tokens, documents }: TokenizedText, arePairs: boolean): readonly (readonly Span[])[] {
  const spans = Array.from(documents, (begin, i) => ({
    tokens,
    begin,
    length: (documents[i + 1] ?? tokens.length) - begin,
  }));
  const size = arePairs ? 2 : 1;
  return Array.from({ length: spans.length / size }, (_, i) => spans.slice(size * i, size * (i + 1)));
}

/** Each window begins with the last token of the one before. */
const windowsOf = ({ tokens, begin, length }: Span, context: number): readonly (readonly Span[])[] =>
  Array.from({ length: Math.ceil((length - 1) / context) }, (_, i) => [
    { tokens, begin: begin + i * context, length: Math.min(context + 1, length - i * context) },
  ]);

interface Limit {
  readonly context: number;
  readonly positions: number;
  /** The number of masked tokens that the tokenizer puts before every text. */
  readonly prefix: number;
  /** The word for one item in notices. */
  readonly unit: string;
}

/** A record that is too long is cut into windows if it is plain text, and truncated if it has a prompt. */
function fitted(
  records: readonly (readonly Span[])[],
  { context, positions, prefix, unit }: Limit,
  notices: string[],
): readonly (readonly Span[])[] {
  let [split, truncated, lostTargets, empty] = [0, 0, 0, 0];
  const items = records.flatMap((spans) => {
    const isLong = spans.some(({ length }) => length > context + 1);
    if (isLong && spans.length === 1 && !read(spans[0]!).subarray(prefix).some(isMasked)) {
      split++;
      return windowsOf(spans[0]!, context);
    }
    const cut = spans.map((span) => ({ ...span, length: Math.min(span.length, context + 1) }));
    const kept = cut.every((span) => targetsOf(read(span)) > 0) ? [cut] : [];
    if (kept.length === 0) empty++;
    if (isLong) truncated++;
    if (isLong) lostTargets += targetsInSpans(spans) - targetsInSpans(kept.flat());
    return kept;
  });
  const share = (some: number): string => `${integer(some)} of ${count(records.length, unit)}`;
  const remedy =
    context < positions
      ? `--sequence-length raises the limit, up to ${positions}.`
      : "The limit is the model's context.";
  if (split > 0) notices.push(`Scored in windows of ${integer(context)} tokens: ${share(split)}. ${remedy}`);
  if (truncated > 0)
    notices.push(
      `Truncated to ${integer(context)} tokens: ${share(truncated)}, which leaves out ${count(lostTargets, 'target token')}. ${remedy}`,
    );
  if (empty > 0) notices.push(`Left out for lack of a target token: ${share(empty)}.`);
  return items;
}

/** Evenly spaced items with at most `maxTokens` tokens, but at least one item. */
function sampled(all: readonly (readonly Span[])[], maxTokens: number, notices: string[]): typeof all {
  const tokensIn = (items: typeof all): number => items.flat().reduce((sum, { length }) => sum + length - 1, 0);
  let used = all;
  while (used.length > 1 && tokensIn(used) > maxTokens) {
    const length = Math.max(1, Math.floor((used.length * maxTokens) / tokensIn(used)));
    used = Array.from({ length }, (_, i) => all[Math.floor((i * all.length) / length)]!);
  }
  if (used.length < all.length)
    notices.push(
      `Evaluating an evenly spaced sample: ${integer(used.length)} of ${count(all.length, 'sequence')}, ${integer(tokensIn(used))} of ${count(tokensIn(all), 'token')}. For all, pass --tokens ${tokensIn(all)}.`,
    );
  return used;
}
