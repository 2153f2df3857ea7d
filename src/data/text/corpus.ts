import { statSync } from 'node:fs';
import { DataError } from '../data-keys.ts';
import { heldOutOfFirst, isHeldOut } from '../examples.ts';
import type { NamedFields } from '../named-fields.ts';
import { ReadingReport } from '../reading-report.ts';
import { isTableFile, kindOf } from './corpus-files.ts';
import { dealtShard, inContentOrder, isIndexable } from './corpus-order.ts';
import { type FilePart, type HeldOut, lengthOf, passagesOf, readParts, sectionOf } from './corpus-parts.ts';
import type { Corpus, CorpusFile, Passages, ReadOptions } from './corpus-types.ts';
import { beginsWithRecords, normalizeFile } from './normalize-file.ts';
import { COMMENTS_SKIPPED, type Document } from './records.ts';
import { notText } from './table-corpus.ts';
import { countLines, cutAt, sizeOf, type TextFile } from './text-file.ts';

export { MAX_INDEXED_RECORDS } from './corpus-order.ts';
export type { Corpus, CorpusFile, IndexedRecords, Passages, ReadOptions } from './corpus-types.ts';
export type { Document } from './records.ts';

/**
 * The version of the text reader that new runs use. It changes when the same file would give other tokens.
 * Version 3 recognizes JSON Lines by content in a file that is named like plain text. Version 4 adds preference pairs
 * and the layouts of RL and tasks, and masks the header of every assistant turn. Version 5 renders chat templates as
 * Python does, and keeps the numbers and omitted arguments of tool calls.
 */
export const TEXT_READER_VERSION = 5;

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
 * @param field the fields of records that the run names
 * @throws HelioError HELIO-1003 if a file is unreadable or not text, or if all are empty
 */
export function openFiles(
  places: readonly (string | TextFile)[],
  share: number,
  field?: NamedFields,
  options: ReadOptions = {},
): Corpus {
  const files = inspectAll(places, field, options);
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

/** All documents of the given files (literal paths, not globs), without a validation split. */
export function openWhole(
  places: readonly (string | TextFile)[],
  field?: NamedFields,
  options: ReadOptions = {},
): Passages {
  const parts = inspectAll(places, field, options).map((file) => wholePart(file, field, options));
  requireText(parts);
  const files = parts.map(({ file }) => file);
  // Nothing is held out, so these files are ordered as by islands that lack the rule `grouped`.
  const rule = options.split === 'grouped' ? 'stratified' : options.split;
  if (rule !== undefined && isIndexable(files, options)) return inContentOrder(parts, 0, rule).training;
  return passagesOf(parts, false, 0, Number.MAX_SAFE_INTEGER);
}

const wholePart = (file: CorpusFile, field: NamedFields | undefined, options: ReadOptions): FilePart => ({
  file,
  field,
  options,
  heldOut: { kind: 'whole', held: false },
});

/** {@link readingNotices} scans at most this many bytes of records, so that a huge corpus starts quickly. */
const SURVEYED_BYTES = 2 ** 28;

/**
 * Notices about data that the reader drops, converts or guesses: one sentence for each finding, with its count.
 *
 * @throws HelioError HELIO-1003 for the first record that is refused
 */
export function readingNotices(
  files: readonly CorpusFile[],
  field?: NamedFields,
  options: ReadOptions = {},
  report = new ReadingReport(),
): readonly string[] {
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
  field: NamedFields | undefined,
  options: ReadOptions,
  report?: ReadingReport,
): Generator<Document> {
  const parts = files.filter(({ kind }) => kind === 'lines').map((file) => wholePart(file, field, options));
  return readParts(parts, false, 0, SURVEYED_BYTES, report);
}

/** Skips empty files, such as `__init__.py`, unless there are no others. The first file's notices count them. */
function inspectAll(
  places: readonly (string | TextFile)[],
  field: NamedFields | undefined,
  options: ReadOptions,
): readonly CorpusFile[] {
  const all = places.map((place) => normalized(place, field, options));
  const empty = new Set(all.filter(({ file }) => statSync(file).size === 0));
  const files = (empty.size === all.length ? all : all.filter((file) => !empty.has(file))).map((file): CorpusFile => {
    const bytes = sizeOf(file);
    return { ...file, bytes, documents: file.kind === 'lines' ? countLines(file, bytes).filled : 0 };
  });
  const report = new ReadingReport();
  for (const { name } of empty) report.add('Skipped because it is empty', name, 'file');
  if (empty.size > 0) files[0] = { ...files[0]!, notices: [...(files[0]!.notices ?? []), ...report.notices()] };
  return files;
}

function normalized(
  place: string | TextFile,
  field: NamedFields | undefined,
  options: ReadOptions,
): Omit<CorpusFile, 'bytes' | 'documents'> {
  const { version = TEXT_READER_VERSION, folder } = options;
  const given: TextFile = typeof place === 'string' ? { file: place, name: place } : place;
  // `unpackFiles` converts the tables that hold text.
  if (isTableFile(given.file)) throw notText(given.name);
  const kind =
    kindOf(given.file) === 'lines' || (version >= 3 && beginsWithRecords(given, field, version)) ? 'lines' : 'text';
  const text =
    version === 1 || given.hasPlaces === true ? given : normalizeFile(given, folder, kind === 'lines', version >= 5);
  return { ...text, kind };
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
