import { closeSync, openSync, readSync, statSync } from 'node:fs';
import type { HelioError } from '../../util/errors.ts';
import { binaryFormatOf, detectEncoding } from '../../util/formats/text-encoding.ts';
import { DataError } from '../data-keys.ts';

/** A UTF-8 file that is read in pieces at arbitrary offsets, so it may be larger than memory. */
export interface TextFile {
  readonly file: string;
  /** The name for messages: the user's original file, if this one is a decompressed or converted copy. */
  readonly name: string;
  /** Whether each line of the copy begins with its line number in the original file and a tab. */
  readonly hasPlaces?: boolean;
  /** Notices about the parts of the original file that the copy leaves out. */
  readonly notices?: readonly string[];
}

const PIECE_BYTES = 2 ** 20;
const MAX_LINE_BYTES = 2 ** 26;
/** How far a split point may move to reach a line or word boundary. */
const CUT_BYTES = 2 ** 16;

const NEWLINE = 10;
const SPACE = 32;
const isContinuationByte = (byte: number): boolean => (byte & 0xc0) === 0x80;

/** @throws HelioError HELIO-1003 if the file is empty or unreadable, or does not begin as UTF-8 */
export function sizeOf(text: TextFile): number {
  const bytes = statSync(text.file).size;
  if (bytes === 0)
    throw new DataError(
      'HELIO-1003',
      `The corpus file ${text.name} is empty.`,
      ({ paths }) => `Add text to it, or remove it from ${paths}.`,
    );
  const encoding = formatOf(text, readBytes(text, 0, Math.min(bytes, CUT_BYTES)), bytes > CUT_BYTES);
  if (encoding !== 'UTF-8') throw notUtf8(text, encoding, 0);
  return bytes;
}

/** A binary format, or an encoding by its name in `iconv`. @throws HelioError if the bytes are neither */
const formatOf = ({ name }: TextFile, bytes: Uint8Array, isCut: boolean): string =>
  binaryFormatOf(bytes) ?? detectEncoding(bytes, { name, code: 'HELIO-1003' }, isCut).toUpperCase();

const notUtf8 = ({ name }: TextFile, encoding: string, at: number): HelioError =>
  new DataError(
    'HELIO-1003',
    `The corpus file ${name} is not UTF-8: it looks like ${encoding}${at > 0 ? `, from byte ${at} on` : ''}.`,
    CONVERSIONS[encoding] ??
      (/^(UTF-[13]|WINDOWS)/.test(encoding)
        ? `Convert it: iconv -f ${encoding} -t UTF-8 OLD > NEW.`
        : ({ paths }) => `Convert it to UTF-8, or remove it from ${paths}.`),
  );

const CONVERSIONS: Readonly<Record<string, string>> = {
  gzip: 'Append .gz to its name, as in texts.jsonl.gz.',
  Zstandard: 'Append .zst to its name, as in texts.jsonl.zst.',
  Parquet: 'Change its extension to .parquet.',
  PDF: 'Save its text as .txt, for example with pdftotext.',
  ZIP: 'Extract it. If it is an office document, save it as plain text.',
};

/** Decodes a byte range in pieces of whole lines. With `anywhere`, a long line may be split at any character. */
export function* readPieces(
  text: TextFile,
  begin: number,
  end: number,
  lines: 'whole lines' | 'anywhere',
): Generator<{ readonly text: string; readonly last: boolean; readonly end: number }> {
  const decoder = new TextDecoder('utf-8', { fatal: true });
  for (let at = begin; at < end;) {
    const reach = at + PIECE_BYTES;
    const next = reach >= end ? end : lines === 'anywhere' ? cutAt(text, reach, end) : lineStart(text, reach, end);
    const bytes = readBytes(text, at, next);
    let piece: string;
    try {
      piece = decoder.decode(bytes);
    } catch {
      const encoding = formatOf(text, bytes, false);
      throw notUtf8(text, encoding === 'UTF-8' ? 'binary data' : encoding, at);
    }
    at = next;
    yield { text: piece, last: at >= end, end: at };
  }
}

/** The first byte at or after `at` that begins a line; `end` when there is none. */
export function lineStart(text: TextFile, at: number, end: number): number {
  for (let from = at; from < end; from += CUT_BYTES) {
    const newline = readBytes(text, from, Math.min(end, from + CUT_BYTES)).indexOf(NEWLINE);
    if (newline !== -1) return from + newline + 1;
    if (from - at > MAX_LINE_BYTES)
      throw new DataError(
        'HELIO-1003',
        `The corpus file ${text.name} has a line of more than ${MAX_LINE_BYTES / 2 ** 20} MiB: line ${countLines(text, at + 1).lines}.`,
        ({ paths }) => `Split the line, or remove the file from ${paths}.`,
      );
  }
  return end;
}

/** The next line start at or shortly after `at`, or else word start, or else character boundary. */
export function cutAt(text: TextFile, at: number, end: number): number {
  const bytes = readBytes(text, at, Math.min(end, at + CUT_BYTES));
  for (const separator of [NEWLINE, SPACE]) {
    const found = bytes.indexOf(separator);
    // A split after the final separator would leave an empty piece.
    if (found !== -1 && at + found + 1 < end) return at + found + 1;
  }
  const character = bytes.findIndex((byte) => !isContinuationByte(byte));
  return character === -1 ? end : at + character;
}

/** Counts all lines and non-blank lines before byte `end`, which must be a line start or the end of the file. */
export function countLines(text: TextFile, end: number): { readonly lines: number; readonly filled: number } {
  let [lines, filled] = [0, 0];
  let isBlank = true;
  let isOpen = false;
  for (let at = 0; at < end; at += PIECE_BYTES) {
    const bytes = readBytes(text, at, Math.min(end, at + PIECE_BYTES));
    for (let from = 0; from < bytes.length;) {
      const newline = bytes.indexOf(NEWLINE, from);
      const to = newline === -1 ? bytes.length : newline;
      for (let i = from; isBlank && i < to; i++) isBlank = bytes[i]! <= SPACE;
      from = to + 1;
      isOpen = newline === -1;
      if (isOpen) break;
      lines++;
      if (!isBlank) filled++;
      isBlank = true;
    }
  }
  // The last line may lack a newline.
  return { lines: lines + (isOpen ? 1 : 0), filled: filled + (isOpen && !isBlank ? 1 : 0) };
}

/** @throws HelioError HELIO-1003 when the file cannot be read */
export const readBytes = (text: TextFile, begin: number, end: number): Uint8Array =>
  readRanges(text, [{ begin, end }])[0]!;

/** Like {@link readBytes} for several ranges, opening the file once. */
export function readRanges(
  { file, name }: TextFile,
  ranges: readonly { readonly begin: number; readonly end: number }[],
): readonly Uint8Array[] {
  let descriptor: number | undefined;
  try {
    descriptor = openSync(file, 'r');
    return ranges.map(({ begin, end }) => {
      const bytes = new Uint8Array(end - begin);
      let filled = 0;
      while (filled < bytes.length) {
        const got = readSync(descriptor!, bytes, filled, bytes.length - filled, begin + filled);
        if (got === 0) break;
        filled += got;
      }
      return bytes.subarray(0, filled);
    });
  } catch (error) {
    const code = (error as NodeJS.ErrnoException).code ?? 'unknown error';
    throw new DataError(
      'HELIO-1003',
      `The corpus file ${name} cannot be read (${code}).`,
      ({ paths }) => `Check its permissions, or remove it from ${paths}.`,
      { cause: error },
    );
  } finally {
    if (descriptor !== undefined) closeSync(descriptor);
  }
}
