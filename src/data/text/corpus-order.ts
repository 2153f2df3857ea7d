/** Orders records by their content, or deals them to shards at random if they are too many to index. */

import { hash } from 'node:crypto';
import { statSync } from 'node:fs';
import path from 'node:path';
import { shardOfRows } from '../examples.ts';
import { permutation } from '../permutation.ts';
import { ReadingReport } from '../reading-report.ts';
import { type Split, type SplitRule, splitByContent } from '../row-order.ts';
import { endOrRest, type FilePart, lineReader, passagesOf, sectionOf } from './corpus-parts.ts';
import type { Corpus, CorpusFile, IndexedRecords, Passages, ReadOptions } from './corpus-types.ts';
import { RecordIndex } from './record-index.ts';
import type { Document } from './records.ts';
import { prepareCache } from './unpack.ts';

/** Ordering records parses all of them whenever a corpus is opened, and reads them by random access. */
const MAX_INDEXED_BYTES = 2 ** 28;
export const MAX_INDEXED_RECORDS = 2 ** 22;

const isRecords = ({ file }: Pick<FilePart, 'file'>): boolean => file.kind === 'lines';

export function isIndexable(
  files: readonly CorpusFile[],
  { maxIndexedBytes = MAX_INDEXED_BYTES }: ReadOptions,
): boolean {
  const sum = (key: 'bytes' | 'documents'): number =>
    files.reduce((total, file) => total + (isRecords({ file }) ? file[key] : 0), 0);
  return sum('bytes') <= maxIndexedBytes && sum('documents') <= MAX_INDEXED_RECORDS;
}

const MIN_CACHED_BYTES = 2 ** 24;

/** Where the host leaves the index of many records for the islands on its machine. */
function indexCacheOf(parts: readonly FilePart[]): string | undefined {
  const { field, options } = parts[0]!;
  if (options.folder === undefined || parts.reduce((sum, { file }) => sum + file.bytes, 0) < MIN_CACHED_BYTES)
    return undefined;
  const files = parts.map(({ file: { file, bytes } }) => [file, bytes, statSync(file).mtimeMs]);
  const key = JSON.stringify([files, field, options.version, options.hasChatTemplate, options.addedTokens]);
  prepareCache(options.folder);
  return path.join(options.folder, `${hash('sha256', key)}.index`);
}

/** The text files as they are, followed by the records of all files in the order of their content's hash. */
export function inContentOrder(parts: readonly FilePart[], share: number, rule: SplitRule): Corpus {
  const files = parts.map(({ file }) => file);
  const texts = parts.filter((part) => !isRecords(part));
  const records = parts.filter(isRecords);
  const recordBytes = records.reduce((sum, { file }) => sum + file.bytes, 0);
  let opened: { readonly index: RecordIndex; readonly split: Split } | undefined;
  function open() {
    if (opened === undefined) {
      const report = new ReadingReport();
      const readers = records.map((part) => ({ file: part.file, read: lineReader(part, report) }));
      const index = new RecordIndex(
        readers,
        rule === 'grouped',
        rule === 'grouped' ? indexCacheOf(records) : undefined,
      );
      opened = { index, split: splitByContent(index.keys, { share, rule }) };
    }
    return opened;
  }
  function* documents(held: boolean, shard: number, shards: number): Generator<Document> {
    const { index, split } = open();
    const { training, validation } = split;
    if (share === 0 || validation.length > 0)
      return yield* index.documents(held ? validation : shardOfRows(training, shard, shards));
    const heldOut = { kind: 'lines', first: 0, of: training.length, share, whole: false } as const;
    let place = Math.floor((training.length * shard) / shards);
    for (const document of index.documents(shardOfRows(training, shard, shards)))
      yield* endOrRest(document, heldOut, place++, held);
  }
  const passages = (ofTexts: Passages, held: boolean, shard = 0, shards = 1): Passages => ({
    bytes: ofTexts.bytes + Math.ceil((recordBytes * (held ? share : 1 - share)) / shards),
    files,
    *documents() {
      yield* ofTexts.documents();
      yield* documents(held, shard, shards);
    },
  });
  const shard = (index: number, count: number): Passages =>
    passages(sectionOf(texts, index, count), false, index, count);
  const validation = passages(passagesOf(texts, true, 0, Number.MAX_SAFE_INTEGER), true);
  const indexed = (): IndexedRecords => {
    const { index, split } = open();
    const distinct = new Set(index.keys).size;
    return {
      count: split.training.length,
      copies: index.keys.length - distinct,
      distinct,
      documents: (first, count) => index.documents(split.training.subarray(first, first + count)),
    };
  };
  return { files, training: shard(0, 1), validation, shard, section: shard, records: indexed };
}

/** A section of the text files, and one record, at a random place, of every `count` consecutive ones. */
export function dealtShard(parts: readonly FilePart[], index: number, count: number): Passages {
  const texts = sectionOf(
    parts.filter((part) => !isRecords(part)),
    index,
    count,
  );
  let dealt = { round: -1, place: 0 };
  const isOwn = (record: number): boolean => {
    const round = Math.floor(record / count);
    if (dealt.round !== round) dealt = { round, place: permutation(count, round)(index) };
    return record % count === dealt.place;
  };
  const own = parts.filter(isRecords).map((part) => ({ ...part, isOwn }));
  const records = passagesOf(own, false, 0, Number.MAX_SAFE_INTEGER);
  return {
    bytes: texts.bytes + Math.ceil(records.bytes / count),
    files: parts.map(({ file }) => file),
    *documents() {
      yield* texts.documents();
      yield* records.documents();
    },
  };
}
