/**
 * Guesses the encoding or format of bytes that are not UTF-8, for error messages. It checks magic numbers, zero bytes
 * (UTF-16 has one in every ASCII character), and the range 0x80 to 0x9f (printable in Windows-1252, control codes in
 * ISO 8859-1).
 *
 * @param isCut whether more bytes follow, so that the last character may be incomplete
 * @returns undefined for UTF-8
 */
export function encodingOf(bytes: Uint8Array, isCut: boolean): string | undefined {
  const magic = MAGIC.find(([, first]) => first.every((byte, i) => bytes[i] === byte));
  if (magic !== undefined) return magic[0];
  const zeroes = [0, 1].map((odd) => bytes.filter((byte, i) => byte === 0 && i % 2 === odd).length) as [number, number];
  const maxZeroes = Math.max(...zeroes);
  // Without a byte order mark, `iconv` needs the byte order in the encoding's name.
  if (maxZeroes > bytes.length / 8 && maxZeroes > 8 * Math.min(...zeroes))
    return maxZeroes === zeroes[0] ? 'UTF-16BE' : 'UTF-16LE';
  try {
    new TextDecoder('utf-8', { fatal: true }).decode(bytes, { stream: isCut });
    return undefined;
  } catch {
    if (maxZeroes > 0) return 'binary data';
    // Western text has few non-ASCII letters. Many of them indicate another script.
    if (bytes.filter((byte) => byte >= 0x80).length > bytes.filter(isLetter).length / 2) return OTHER_ALPHABET;
    return bytes.some((byte) => byte >= 0x80 && byte < 0xa0) ? 'Windows-1252' : 'Latin-1';
  }
}

/** Error-message wording for a non-Latin legacy encoding, which cannot be identified from the bytes alone. */
export const OTHER_ALPHABET = 'an encoding of another alphabet, such as Windows-1251, Shift_JIS or GB18030';

const isLetter = (byte: number): boolean => (byte | 0x20) >= 0x61 && (byte | 0x20) <= 0x7a;

const MAGIC: readonly (readonly [string, readonly number[]])[] = [
  ['UTF-32', [0xff, 0xfe, 0, 0]],
  ['UTF-32', [0, 0, 0xfe, 0xff]],
  ['UTF-16', [0xff, 0xfe]],
  ['UTF-16', [0xfe, 0xff]],
  ['gzip', [0x1f, 0x8b]],
  ['Zstandard', [0x28, 0xb5, 0x2f, 0xfd]],
  ['Parquet', [0x50, 0x41, 0x52, 0x31]],
  ['PDF', [0x25, 0x50, 0x44, 0x46]],
  // Also .docx, .odt and .epub files.
  ['ZIP', [0x50, 0x4b, 0x03, 0x04]],
];
