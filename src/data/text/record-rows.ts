/**
 * Tokenizes the records of a large corpus when a batch needs them, so that training starts at once. The batches equal
 * those of the tokenized corpus, if {@link padded} has given it the same length, on which the shuffle depends.
 */
import { HelioError } from '../../util/errors.ts';
import { type BatchSource, pairBatch, recordOrder, tokenBatch } from '../batches.ts';
import type { Conversation } from '../chat/conversation.ts';
import { chatCounter } from '../chat/encode-chat.ts';
import { MASKED } from '../token-stream.ts';
import type { Tokenizer } from '../tokenizer.ts';
import type { Document, IndexedRecords } from './corpus.ts';
import { checkPairing } from './encode-pairs.ts';
import { type TokenizedText, tokenize } from './tokenized-text.ts';

/** The size of a corpus that is tokenized on demand. */
export interface RowCount {
  /** Training rows, with a preference pair counted once. */
  readonly count: number;
  /** An upper bound on its tokens. */
  readonly paddedTokens: number;
}

const TAG = /<[^<>\s]{1,40}>|\[\/?[A-Z_]{1,40}\]/g;

/**
 * The properties that a template can branch on: roles, fields, empty contents, and the template's own tags inside a
 * content.
 */
export const shapeOf = ({ messages, tools, chat_template_kwargs: variables }: Conversation, template: string): string =>
  JSON.stringify([
    tools !== undefined,
    variables,
    messages.map(({ role, weight, content, ...fields }) => [
      role,
      weight,
      Object.keys(fields).filter((key) => Boolean(fields[key])),
      typeof content === 'string'
        ? [content === '', content !== content.trim(), content.match(TAG)?.filter((tag) => template.includes(tag))]
        : content,
    ]),
  ]);

/**
 * Counts the rows of a record. A template that rewrites earlier turns gives one row for each answer. Rendering is
 * slow, so only the first conversation of each shape is rendered.
 */
export function rowCounter(tokenizer: Tokenizer): (record: Document) => number {
  const countChat = chatCounter(tokenizer);
  const known = new Map<string, number>();
  return ({ conversation, rejected, source }) => {
    if (conversation === undefined || rejected !== undefined) return 1;
    const shape = shapeOf(conversation, tokenizer.chatTemplate ?? '');
    if (!known.has(shape)) known.set(shape, countChat(conversation, source));
    return known.get(shape)!;
  };
}

/** The record of each row, and the first row of each record. */
function rowsOf(tokenizer: Tokenizer, records: IndexedRecords, count: number) {
  if (count === records.count) return { recordOf: (row: number) => row, firstRowOf: (record: number) => record };
  const rowsIn = rowCounter(tokenizer);
  const [recordOf, firstRowOf] = [new Uint32Array(count), new Uint32Array(records.count + 1)];
  let record = 0;
  for (const document of records.documents(0, records.count)) {
    firstRowOf[record + 1] = firstRowOf[record]! + rowsIn(document);
    recordOf.fill(record, firstRowOf[record], firstRowOf[++record]);
  }
  if (firstRowOf[record] !== count) throw changed(firstRowOf[record]!, count);
  return { recordOf: (row: number) => recordOf[row]!, firstRowOf: (record: number) => firstRowOf[record]! };
}

/** Like `documentBatchesOf`. @throws HelioError HELIO-1003 for a batch with a record that cannot be tokenized */
export function onDemandBatches(
  tokenizer: Tokenizer,
  records: IndexedRecords,
  { count, paddedTokens }: RowCount,
  shape: { readonly batch: number; readonly context: number; readonly arePairs: boolean },
  seed: number,
): BatchSource {
  const { batch, context, arePairs } = shape;
  const { recordOf, firstRowOf } = rowsOf(tokenizer, records, count);
  const order = recordOrder(count, paddedTokens, seed);
  const size = arePairs ? 2 : 1;
  return (step) => {
    const rows = Array.from({ length: batch }, (_, i) => order(step * batch + i));
    const read = rows.map((row) => checkPairing([...records.documents(recordOf(row), 1)][0]!, arePairs));
    const origins: Document[] = [];
    const { tokens, documents } = tokenize(tokenizer, read, (record) => origins.push(record));
    const sequences = rows.flatMap((row, i) => {
      const [first, own] = [origins.indexOf(read[i]!), firstRowOf(recordOf(row))];
      if (origins.lastIndexOf(read[i]!) + 1 - first !== size * (firstRowOf(recordOf(row) + 1) - own))
        throw new HelioError(
          'HELIO-1003',
          `The chat template splits ${read[i]!.source} differently than other conversations with the same roles.`,
          'Remove the record and start a new run, or use a template that does not rewrite earlier turns.',
        );
      return Array.from({ length: size }, (_, side) => {
        const place = first + size * (row - own) + side;
        const begin = documents[place]!;
        return tokens.read(begin, Math.min(context + 1, (documents[place + 1] ?? tokens.length) - begin));
      });
    });
    return (arePairs ? pairBatch : tokenBatch)(sequences, batch, context);
  };
}

/** Appends masked tokens to the last record. @throws HelioError HELIO-1003 if the text is not the counted one */
export function padded({ tokens, documents }: TokenizedText, size: RowCount, arePairs: boolean): TokenizedText {
  const count = documents.length / (arePairs ? 2 : 1);
  if (count !== size.count || tokens.length > size.paddedTokens) throw changed(count, size.count);
  const read = (from: number, length: number): Uint32Array => {
    const part = new Uint32Array(length).fill(MASKED);
    if (from < tokens.length) part.set(tokens.read(from, Math.min(length, tokens.length - from)));
    return part;
  };
  return { documents, tokens: { length: size.paddedTokens, read, close: () => tokens.close?.() } };
}

const changed = (found: number, counted: number): HelioError =>
  new HelioError(
    'HELIO-1003',
    `The training data are not those that the run counted when it started: they give ${found} rows, and gave ${counted}.`,
    'Restore the files, or start a new run.',
  );
