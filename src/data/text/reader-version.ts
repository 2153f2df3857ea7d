import { isDeepStrictEqual } from 'node:util';
import { HelioError } from '../../util/errors.ts';
import { chatEncoder } from '../chat/encode-chat.ts';
import type { Tokenizer } from '../tokenizer.ts';
import { type CorpusFile, type Document, type ReadOptions, surveyedRecords, TEXT_READER_VERSION } from './corpus.ts';
import { isTableFile } from './corpus-files.ts';

/** Conversations that are rendered with both versions. The others only have to give the same messages. */
const RENDERED_CONVERSATIONS = 16;
/** Both versions read plain text alike, so a pretraining corpus is not scanned further. */
const MAX_PLAIN_TEXTS = 20_000;

/**
 * The text reader version that a new run records: 3 if that reads these files as the newest version does, so that
 * islands of earlier releases can still read the run's data themselves.
 *
 * @param files opened with the newest version
 */
export function readerVersionFor(
  files: readonly CorpusFile[],
  field: string | undefined,
  options: ReadOptions,
  tokenizer: Tokenizer,
): number {
  if (files.some(({ name }) => isTableFile(name))) return TEXT_READER_VERSION;
  const encode = chatEncoder(tokenizer);
  let [rendered, plainTexts] = [0, 0];
  const isSame = (newer: Document, older: Document | undefined): boolean => {
    if (newer.conversation === undefined || older?.conversation === undefined) return isDeepStrictEqual(newer, older);
    return (
      newer.text === older.text &&
      (rendered++ >= RENDERED_CONVERSATIONS ||
        isDeepStrictEqual(encode(newer.conversation, newer.source), encode(older.conversation, older.source)))
    );
  };
  const older = surveyedRecords(files, field, { ...options, version: 3 });
  try {
    for (const document of surveyedRecords(files, field, { ...options, version: TEXT_READER_VERSION })) {
      if (!isSame(document, older.next().value)) return TEXT_READER_VERSION;
      if ((document.prompt ?? document.conversation) === undefined && ++plainTexts === MAX_PLAIN_TEXTS) break;
    }
  } catch (error) {
    if (error instanceof HelioError) return TEXT_READER_VERSION;
    throw error;
  }
  return 3;
}
