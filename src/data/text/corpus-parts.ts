/** Streams the training or held-out documents of files, in the order of the files. */

import { isHeldOut } from '../examples.ts';
import { fieldKeysOf, type NamedFields } from '../named-fields.ts';
import { ReadingReport } from '../reading-report.ts';
import type { CorpusFile, Passages, ReadOptions } from './corpus-types.ts';
import { type Document, documentOf } from './records.ts';
import { documentOfV1 } from './records-v1.ts';
import { countLines, cutAt, lineStart, readPieces } from './text-file.ts';

/**
 * The held-out part of a file: the bytes from an offset, all or nothing, or some lines. `first` is the index of the
 * file's first document among the `of` documents of all files. If `whole` is false, there are too few documents, and
 * the end of each is held out.
 */
export type HeldOut =
  | { readonly kind: 'from'; readonly byte: number }
  | { readonly kind: 'whole'; readonly held: boolean }
  | {
      readonly kind: 'lines';
      readonly first: number;
      readonly of: number;
      readonly share: number;
      readonly whole: boolean;
    };

export interface FilePart {
  readonly file: CorpusFile;
  readonly field: NamedFields | undefined;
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

export function lengthOf(part: FilePart, held: boolean): number {
  const [begin, end] = spanOf(part, held);
  return end - begin;
}

export function passagesOf(parts: readonly FilePart[], held: boolean, from: number, to: number): Passages {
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

/** Part `index` of `count` of the training text, contiguous in the files. */
export function sectionOf(parts: readonly FilePart[], index: number, count: number): Passages {
  const total = parts.reduce((sum, part) => sum + lengthOf(part, false), 0);
  return passagesOf(parts, false, Math.floor((total * index) / count), Math.floor((total * (index + 1)) / count));
}

/** The documents between two offsets of the concatenated spans. Both advance to the next line or word boundary. */
export function* readParts(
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
export function lineReader({ file, field, options }: FilePart, report: ReadingReport) {
  const recordOptions = { ...options, report };
  return (line: string, number: number): Document | undefined => {
    if (!FILLED.test(line)) return undefined;
    const tab = file.hasPlaces === true ? line.indexOf('\t') : -1;
    const source = `${file.name}:${tab === -1 ? number : line.slice(0, tab)}`;
    try {
      if (options.version === 1) return documentOfV1(line, `${file.name}:${number}`, fieldKeysOf(field).field);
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
export function endOrRest(document: Document, heldOut: HeldOut, index: number, held: boolean): readonly Document[] {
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
