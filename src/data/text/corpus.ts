import { hash } from 'node:crypto';
import { statSync } from 'node:fs';
import path from 'node:path';
import { DataError } from '../data-keys.ts';
import { heldOutOfFirst, isHeldOut, shardOfRows } from '../examples.ts';
import { permutation } from '../permutation.ts';
import { ReadingReport } from '../reading-report.ts';
import { type Split, type SplitRule, splitByContent } from '../row-order.ts';
import { type CorpusKind, isTableFile, kindOf } from './corpus-files.ts';
import { beginsWithRecords, type NormalizedFile, normalizeFile } from './normalize-file.ts';
import { RecordIndex } from './record-index.ts';
import { COMMENTS_SKIPPED, type Document, documentOf, type RecordOptions } from './records.ts';
import { documentOfV1 } from './records-v1.ts';
import { notText } from './table-corpus.ts';
import { countLines, cutAt, lineStart, readPieces, sizeOf, type TextFile } from './text-file.ts';
import { prepareCache } from './unpack.ts';

export type { Document } from './records.ts';

/**
 * The version of the text reader that new runs use. It changes when the same file would give other tokens.
 * Version 3 recognizes JSON Lines by content in a file that is named like plain text. Version 4 adds preference pairs
 * and the layouts of RL and tasks, and masks the header of every assistant turn.
 */
export const TEXT_READER_VERSION = 4;

export interface ReadOptions extends Omit<RecordOptions, 'report'> {
  /** Where converted copies of files are cached. Default: a temporary folder. */
  readonly folder?: string;
  /** How records are split and ordered. Default: by their position in the files. */
  readonly split?: SplitRule | undefined;
  /** Bytes of records up to which they are ordered by content. Default: {@link MAX_INDEXED_BYTES}. */
  readonly maxIndexedBytes?: number;
  /** If set, an invalid record is passed here and skipped. */
  readonly onInvalid?: (error: unknown, source: string) => void;
}

/** A file of a corpus: one text document, or one document per line. */
export interface CorpusFile extends NormalizedFile {
  readonly bytes: number;
  readonly kind: CorpusKind;
  /** The number of non-blank lines in JSON Lines; 0 for plain text. */
  readonly documents: number;
}

/** A subset of a corpus. Each call of `documents` streams it from the files again. */
export interface Passages {
  /** Bytes of text; estimated for JSON Lines. */
  readonly bytes: number;
  readonly files: readonly CorpusFile[];
  documents(): Iterable<Document>;
}

export interface Corpus {
  readonly files: readonly CorpusFile[];
  readonly training: Passages;
  readonly validation: Passages;
  /** Shard `index` of `count` of the training text. Shards have nearly equal sizes in bytes. */
  shard(index: number, count: number): Passages;
  /** Like `shard`, but contiguous in a corpus that is too large to index, so that it is read without the rest. */
  section(index: number, count: number): Passages;
  /** Present if the records are ordered by content. The first call parses all of them. */
  readonly records?: () => IndexedRecords;
}

/** The training records of a corpus, by their place in `training`. */
export interface IndexedRecords {
  readonly count: number;
  /** The number of training and held-out records that repeat an earlier one. */
  readonly copies: number;
  readonly distinct: number;
  documents(first: number, count: number): Iterable<Document>;
}

/**
 * Opens text files and JSON Lines, and splits them into training and validation data.
 *
 * Whole documents are held out, evenly spaced: `share` of the text files, and `share` of all records. If that gives
 * fewer than two text files or no record, the end of each document is held out instead. Completions and conversations
 * are never split; the last one is held out.
 *
 * With `options.split`, records are first ordered by content, so their order in the files makes no difference. Records
 * that are too many for that stay in file order, and are dealt to the shards at random.
 *
 * @param places literal paths, not globs
 * @param field the text field of JSON Lines
 * @throws HelioError HELIO-1003 if a file is empty, unreadable or not text
 */
export function openFiles(
  places: readonly (string | TextFile)[],
  share: number,
  field?: string,
  options: ReadOptions = {},
): Corpus {
  const files = places.map((place) => inspect(place, field, options));
  const texts = files.filter(({ kind }) => kind === 'text').length;
  const wholeTexts = heldOutOfFirst(texts, share) >= 2;
  const lines = files.reduce((sum, file) => sum + file.documents, 0);
  const wholeLines = share === 0 || heldOutOfFirst(lines, share) >= 1;
  let [text, line] = [0, 0];
  const parts = files.map((file): FilePart => {
    if (file.kind === 'lines') {
      const first = line;
      line += file.documents;
      return { file, field, options, heldOut: { kind: 'lines', first, of: lines, share, whole: wholeLines } };
    }
    const number = text++;
    const heldOut: HeldOut = wholeTexts
      ? { kind: 'whole', held: isHeldOut(number, share) }
      : { kind: 'from', byte: cutAt(file, Math.floor(file.bytes * (1 - share)), file.bytes) };
    return { file, field, options, heldOut };
  });
  requireText(parts);
  const total = parts.reduce((sum, part) => sum + lengthOf(part, false), 0);
  const section = (index: number, count: number): Passages => sectionOf(parts, index, count);
  const training = passagesOf(parts, false, 0, total);
  const validation = passagesOf(parts, true, 0, Number.MAX_SAFE_INTEGER);
  const inFileOrder = { files, training, validation, shard: section, section };
  if (options.split === undefined || lines === 0) return inFileOrder;
  if (options.split === 'grouped' || isIndexable(files, options)) return inContentOrder(parts, share, options.split);
  return { ...inFileOrder, shard: (index, count) => dealtShard(parts, index, count) };
}

/** Ordering records parses all of them whenever a corpus is opened, and reads them by random access. */
const MAX_INDEXED_BYTES = 2 ** 28;
export const MAX_INDEXED_RECORDS = 2 ** 22;

const isRecords = ({ file }: Pick<FilePart, 'file'>): boolean => file.kind === 'lines';

function isIndexable(files: readonly CorpusFile[], { maxIndexedBytes = MAX_INDEXED_BYTES }: ReadOptions): boolean {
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
function inContentOrder(parts: readonly FilePart[], share: number, rule: SplitRule): Corpus {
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

/** Part `index` of `count` of the training text, contiguous in the files. */
function sectionOf(parts: readonly FilePart[], index: number, count: number): Passages {
  const total = parts.reduce((sum, part) => sum + lengthOf(part, false), 0);
  return passagesOf(parts, false, Math.floor((total * index) / count), Math.floor((total * (index + 1)) / count));
}

/** A section of the text files, and one record, at a random place, of every `count` consecutive ones. */
function dealtShard(parts: readonly FilePart[], index: number, count: number): Passages {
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

/** All documents of the given files (literal paths, not globs), without a validation split. */
export function openWhole(places: readonly (string | TextFile)[], field?: string, options: ReadOptions = {}): Passages {
  const parts = places.map((place) => wholePart(inspect(place, field, options), field, options));
  requireText(parts);
  const files = parts.map(({ file }) => file);
  // Nothing is held out, so these files are ordered as by islands that lack the rule `grouped`.
  const rule = options.split === 'grouped' ? 'stratified' : options.split;
  if (rule !== undefined && isIndexable(files, options)) return inContentOrder(parts, 0, rule).training;
  return passagesOf(parts, false, 0, Number.MAX_SAFE_INTEGER);
}

const wholePart = (file: CorpusFile, field: string | undefined, options: ReadOptions): FilePart => ({
  file,
  field,
  options,
  heldOut: { kind: 'whole', held: false },
});

/** {@link readingNotices} scans at most this many bytes of records, so that a huge corpus starts quickly. */
const SURVEYED_BYTES = 2 ** 28;

/**
 * What the reader drops, converts or guesses in these files: one sentence for each finding, with its count.
 *
 * @throws HelioError HELIO-1003 for the first record that is refused
 */
export function readingNotices(
  files: readonly CorpusFile[],
  field?: string,
  options: ReadOptions = {},
): readonly string[] {
  const report = new ReadingReport();
  for (const { name, kind, isWindows1252, changedLineEnds = 0, comments = 0 } of files) {
    if (kind !== kindOf(name)) report.add('Read as JSON Lines, by content rather than by name', name, 'file');
    if (isWindows1252 === true) report.add('Text that is not UTF-8 is read as Windows-1252', name, 'file');
    if (changedLineEnds > 0) report.add('CRLF and CR line ends are read as LF', name, 'line', changedLineEnds);
    if (comments > 0) report.add(COMMENTS_SKIPPED, name, 'line', comments);
  }
  for (const _ of surveyedRecords(files, field, options, report));
  const isPartial = files.reduce((sum, { kind, bytes }) => sum + (kind === 'lines' ? bytes : 0), 0) > SURVEYED_BYTES;
  const partial = `Records were checked and counted in the first ${SURVEYED_BYTES / 2 ** 20} MiB. The same rules apply to the rest.`;
  return [
    ...new Set(files.flatMap(({ notices = [] }) => notices)),
    ...report.notices(),
    ...(isPartial ? [partial] : []),
  ];
}

/** The records that are checked before a run starts. */
export function surveyedRecords(
  files: readonly CorpusFile[],
  field: string | undefined,
  options: ReadOptions,
  report?: ReadingReport,
): Generator<Document> {
  const parts = files.filter(({ kind }) => kind === 'lines').map((file) => wholePart(file, field, options));
  return readParts(parts, false, 0, SURVEYED_BYTES, report);
}

function inspect(place: string | TextFile, field: string | undefined, options: ReadOptions): CorpusFile {
  const { version = TEXT_READER_VERSION, folder } = options;
  const given: TextFile = typeof place === 'string' ? { file: place, name: place } : place;
  // `unpackFiles` converts the tables that hold text.
  if (isTableFile(given.file)) throw notText(given.name);
  const kind =
    kindOf(given.file) === 'lines' || (version >= 3 && beginsWithRecords(given, field, version)) ? 'lines' : 'text';
  const text = version === 1 || given.hasPlaces === true ? given : normalizeFile(given, folder, kind === 'lines');
  const bytes = sizeOf(text);
  return { ...text, bytes, kind, documents: kind === 'lines' ? countLines(text, bytes).filled : 0 };
}

function requireText(parts: readonly FilePart[]): void {
  const report = new ReadingReport();
  for (const held of [false, true]) {
    for (const { text } of readParts(parts, held, 0, Number.MAX_SAFE_INTEGER, report)) if (text.trim() !== '') return;
  }
  const names = parts.map(({ file }) => file.name);
  throw new DataError(
    'HELIO-1003',
    `The corpus ${names.slice(0, 5).join(', ')}${names.length > 5 ? ' …' : ''} holds no text.${report
      .notices()
      .map((notice) => ` ${notice}`)
      .join('')}`,
    ({ paths }) => `Point ${paths} at files with text in them.`,
  );
}

/**
 * The held-out part of a file: the bytes from an offset, all or nothing, or some lines. `first` is the index of the
 * file's first document among the `of` documents of all files. If `whole` is false, there are too few documents, and
 * the end of each is held out.
 */
type HeldOut =
  | { readonly kind: 'from'; readonly byte: number }
  | { readonly kind: 'whole'; readonly held: boolean }
  | {
      readonly kind: 'lines';
      readonly first: number;
      readonly of: number;
      readonly share: number;
      readonly whole: boolean;
    };

interface FilePart {
  readonly file: CorpusFile;
  readonly field: string | undefined;
  readonly options: ReadOptions;
  readonly heldOut: HeldOut;
  /** Selects records by their index among those of all files. Default: all. */
  readonly isOwn?: (record: number) => boolean;
}

/** The byte range of a file that may contain training or held-out documents. */
function spanOf({ file, heldOut }: FilePart, held: boolean): readonly [begin: number, end: number] {
  switch (heldOut.kind) {
    case 'from':
      return held ? [heldOut.byte, file.bytes] : [0, heldOut.byte];
    case 'whole':
      return heldOut.held === held ? [0, file.bytes] : [0, 0];
    case 'lines':
      return [0, file.bytes];
  }
}

function lengthOf(part: FilePart, held: boolean): number {
  const [begin, end] = spanOf(part, held);
  return end - begin;
}

function passagesOf(parts: readonly FilePart[], held: boolean, from: number, to: number): Passages {
  let [start, bytes] = [0, 0];
  for (const part of parts) {
    const length = lengthOf(part, held);
    const inside = Math.max(0, Math.min(start + length, to) - Math.max(start, from));
    const share = part.heldOut.kind !== 'lines' ? 1 : held ? part.heldOut.share : 1 - part.heldOut.share;
    bytes += inside * share;
    start += length;
  }
  return {
    bytes: Math.ceil(bytes),
    files: parts.map(({ file }) => file),
    documents: () => readParts(parts, held, from, to),
  };
}

/** The documents between two offsets of the concatenated spans. Both advance to the next line or word boundary. */
function* readParts(
  parts: readonly FilePart[],
  held: boolean,
  from: number,
  to: number,
  report = new ReadingReport(),
): Generator<Document> {
  let start = 0;
  for (const part of parts) {
    const { file } = part;
    const [spanBegin, spanEnd] = spanOf(part, held);
    const place = (at: number): number => {
      const byte = Math.min(spanEnd, Math.max(spanBegin, spanBegin + at - start));
      if (byte === spanBegin || byte === spanEnd) return byte;
      return file.kind === 'lines' ? lineStart(file, byte, spanEnd) : cutAt(file, byte, spanEnd);
    };
    const [begin, end] = [place(from), place(to)];
    start += spanEnd - spanBegin;
    if (end <= begin) continue;
    if (file.kind === 'text') yield* readText(file, begin, end);
    else yield* readLines(part, held, begin, end, report);
  }
}

function* readText(file: CorpusFile, begin: number, end: number): Generator<Document> {
  for (const { text, last } of readPieces(file, begin, end, 'anywhere')) {
    yield last ? { source: file.name, text } : { source: file.name, text, continues: true };
  }
}

/** Parses a line, given with its number. */
function lineReader({ file, field, options }: FilePart, report: ReadingReport) {
  const recordOptions = { ...options, report };
  return (line: string, number: number): Document | undefined => {
    if (!FILLED.test(line)) return undefined;
    const tab = file.hasPlaces === true ? line.indexOf('\t') : -1;
    const source = `${file.name}:${tab === -1 ? number : line.slice(0, tab)}`;
    try {
      if (options.version === 1) return documentOfV1(line, `${file.name}:${number}`, field);
      return documentOf(line.slice(tab + 1), source, field, recordOptions);
    } catch (error) {
      if (options.onInvalid === undefined) throw error;
      return void options.onInvalid(error, source);
    }
  };
}

function* readLines(
  part: FilePart,
  held: boolean,
  begin: number,
  end: number,
  report: ReadingReport,
): Generator<Document> {
  const { file, heldOut, isOwn } = part;
  const read = lineReader(part, report);
  const before = begin === 0 ? { lines: 0, filled: 0 } : countLines(file, begin);
  let [number, index] = [before.lines, before.filled];
  for (const { text } of readPieces(file, begin, end, 'whole lines')) {
    const lines = text.split('\n');
    // A piece ends with its last line's newline, which splits off an empty string.
    if (lines.at(-1) === '') lines.pop();
    for (const line of lines) {
      number++;
      // Skip blank lines by the same rule as `countLines`, so that document indexes match its counts.
      if (!FILLED.test(line)) continue;
      const isWhole = heldOut.kind !== 'lines' || heldOut.whole;
      const place = index++;
      if (isWhole && isLineHeldOut(heldOut, place) !== held) continue;
      if (heldOut.kind === 'lines' && isOwn?.(heldOut.first + place) === false) continue;
      const document = read(line, number);
      if (document === undefined) continue;
      yield* isWhole ? [document] : endOrRest(document, heldOut, place, held);
    }
  }
}

const FILLED = /[^\0- ]/;

type HeldOutLines = HeldOut & { readonly kind: 'lines' };

const isLineHeldOut = (heldOut: HeldOut, index: number): boolean =>
  heldOut.kind === 'lines' ? isHeldOut(heldOut.first + index, heldOut.share) : heldOut.kind === 'whole' && heldOut.held;

/** With too few lines to hold out whole ones: the end of each text is held out, or the last prompt or conversation. */
function endOrRest(document: Document, heldOut: HeldOut, index: number, held: boolean): readonly Document[] {
  const { first, of, share } = heldOut as HeldOutLines;
  if (document.prompt !== undefined || document.conversation !== undefined)
    return (of > 1 && first + index === of - 1) === held ? [document] : [];
  const cut = cutOf(document.text, Math.floor(document.text.length * (1 - share)));
  const text = held ? document.text.slice(cut) : document.text.slice(0, cut);
  return text === '' ? [] : [{ ...document, text }];
}

/** The next line start, or else word start, or else character boundary. */
function cutOf(text: string, at: number): number {
  for (const separator of ['\n', ' ']) {
    const found = text.indexOf(separator, at);
    if (found !== -1 && found + 1 < text.length) return found + 1;
  }
  const code = text.charCodeAt(at);
  return code >= 0xdc00 && code < 0xe000 ? at + 1 : at;
}
