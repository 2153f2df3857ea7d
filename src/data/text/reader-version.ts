import { isDeepStrictEqual } from 'node:util';
import { HelioError } from '../../util/errors.ts';
import { type Conversation, hasStructuredData } from '../chat/conversation.ts';
import { chatEncoder } from '../chat/encode-chat.ts';
import type { NamedFields } from '../named-fields.ts';
import type { Tokenizer } from '../tokenizer.ts';
import { type CorpusFile, type Document, type ReadOptions, surveyedRecords, TEXT_READER_VERSION } from './corpus.ts';
import { isTableFile } from './corpus-files.ts';
import { shapeOf } from './record-rows.ts';

/** Conversations of different shapes that are rendered with both versions. Data with more get the newest version. */
const MAX_SHAPES = 64;
/** All versions read plain text alike, so a pretraining corpus is not scanned further. */
const MAX_PLAIN_TEXTS = 20_000;
/**
 * Each conversation with tools is rendered with both versions, because its values decide. That takes up to 6 s per MiB
 * with Qwen's templates, so larger data get the newest version.
 */
const MAX_STRUCTURED_BYTES = 2 ** 20;
/** Earlier versions round these in Parquet files. Both sides of the comparison read one converted copy. */
const LONG_INTEGER = /^-?\d{16,}$/;

/** The version for data that are not compared. Version 5 changes only conversations. */
export const newestReaderFor = ({ chatTemplate }: Tokenizer): number =>
  chatTemplate === undefined ? 4 : TEXT_READER_VERSION;

export interface Readers {
  readonly reader: number;
  /** The version for an island's own files, if that is a later one. */
  readonly ownReader?: number;
}

/**
 * The text reader version that a new run records: the oldest from 3 on that reads these files as the newest does, so
 * that islands of earlier releases can still read the run's data themselves. An island's own tool calls may have other
 * values than the run's, so an island that has the newest version reads them with it.
 *
 * @param files opened with the newest version
 * @param isSample whether the run also reads records that are not in the files
 */
export function readersFor(
  files: readonly CorpusFile[],
  field: NamedFields | undefined,
  options: ReadOptions,
  tokenizer: Tokenizer,
  isSample = false,
): Readers {
  const comparesAll = !isSample && files.reduce((sum, { bytes }) => sum + bytes, 0) <= MAX_STRUCTURED_BYTES;
  let isStructured = false;
  const acceptsStructured = (): boolean => {
    isStructured = true;
    return comparesAll;
  };
  const candidates = files.some(({ name }) => isTableFile(name)) ? [4] : [3, 4];
  const reader = candidates.find((version) =>
    readsAlike(files, field, { ...options, version }, tokenizer, acceptsStructured),
  );
  if (reader === undefined) return { reader: TEXT_READER_VERSION };
  return isStructured ? { reader, ownReader: TEXT_READER_VERSION } : { reader };
}

function readsAlike(
  files: readonly CorpusFile[],
  field: NamedFields | undefined,
  options: ReadOptions,
  tokenizer: Tokenizer,
  acceptsStructured: () => boolean,
): boolean {
  const encode = chatEncoder(tokenizer);
  const shapes = new Set<string>();
  const rendersAlike = (newer: Conversation, older: Conversation, source: string): boolean => {
    const hasSameTokens = (): boolean => isDeepStrictEqual(encode(newer, source), encode(older, source));
    if (hasStructuredData(newer)) return acceptsStructured() && hasSameTokens();
    if (shapes.size === shapes.add(shapeOf(newer, tokenizer.chatTemplate ?? '')).size) return true;
    return shapes.size <= MAX_SHAPES && hasSameTokens();
  };
  const isSame = (newer: Document | undefined, older: Document | undefined): boolean => {
    if (newer?.conversation === undefined || older?.conversation === undefined)
      return isDeepStrictEqual(newer, older) && !LONG_INTEGER.test(newer?.text ?? '');
    return (
      newer.text === older.text &&
      rendersAlike(newer.conversation, older.conversation, newer.source) &&
      isSame(newer.rejected, older.rejected)
    );
  };
  let plainTexts = 0;
  const older = surveyedRecords(files, field, options);
  try {
    for (const document of surveyedRecords(files, field, { ...options, version: TEXT_READER_VERSION })) {
      if (!isSame(document, older.next().value)) return false;
      if ((document.prompt ?? document.conversation) === undefined && ++plainTexts === MAX_PLAIN_TEXTS) break;
    }
  } catch (error) {
    if (error instanceof HelioError) return false;
    throw error;
  }
  return true;
}
