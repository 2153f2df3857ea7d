import { type Source, unreadable } from './problems.ts';

/** Bytes to text. The platform's TextDecoder (WHATWG Encoding Standard) decodes; this file picks the encoding. */

export type TextEncoding = 'utf-8' | 'utf-16le' | 'utf-16be' | 'utf-32le' | 'utf-32be' | 'windows-1252';

/** How many bytes from the start of a stream {@link detectEncoding} should see. */
export const ENCODING_SAMPLE_BYTES = 2 ** 20;

const BYTE_ORDER_MARKS: readonly (readonly [TextEncoding, readonly number[]])[] = [
  ['utf-8', [0xef, 0xbb, 0xbf]],
  ['utf-32le', [0xff, 0xfe, 0, 0]],
  ['utf-32be', [0, 0, 0xfe, 0xff]],
  ['utf-16le', [0xff, 0xfe]],
  ['utf-16be', [0xfe, 0xff]],
];

const BINARY_FORMATS = [
  ['gzip', [0x1f, 0x8b]],
  ['Zstandard', [0x28, 0xb5, 0x2f, 0xfd]],
  ['Parquet', [0x50, 0x41, 0x52, 0x31, 0x15]],
  ['PDF', [0x25, 0x50, 0x44, 0x46, 0x2d]],
  ['ZIP', [0x50, 0x4b, 0x03, 0x04]],
  ['Office 97-2003 or password-protected Office', [0xd0, 0xcf, 0x11, 0xe0]],
] as const;

const startsWith = (bytes: Uint8Array, prefix: readonly number[]): boolean =>
  prefix.every((byte, i) => bytes[i] === byte);

/** The binary format that the first bytes announce, if any. */
export const binaryFormatOf = (bytes: Uint8Array): (typeof BINARY_FORMATS)[number][0] | undefined =>
  BINARY_FORMATS.find(([, magic]) => startsWith(bytes, magic))?.[0];

const SAVE_AS_UTF8 = 'Save it as UTF-8 text (in Excel: "CSV UTF-8").';

/**
 * @param isCut whether more bytes follow, so that the last character may be incomplete
 * @throws HelioError for binary data, a mix of encodings, or a legacy encoding of a non-Latin script
 */
export function detectEncoding(bytes: Uint8Array, source: Source, isCut = false): TextEncoding {
  const marked = BYTE_ORDER_MARKS.find(([, mark]) => startsWith(bytes, mark));
  if (marked !== undefined) return marked[0];
  const format = binaryFormatOf(bytes);
  if (format !== undefined) throw unreadable(source, `it is not text but a file in ${format} format`, SAVE_AS_UTF8);
  // UTF-16 has a zero byte in every ASCII character, always on the same side.
  const sample = bytes.subarray(0, ENCODING_SAMPLE_BYTES);
  let [even, odd] = [0, 0];
  for (let i = sample.indexOf(0); i !== -1; i = sample.indexOf(0, i + 1)) {
    if (i % 2 === 0) even++;
    else odd++;
  }
  if (Math.max(even, odd) > Math.max(1, sample.length / 16, 8 * Math.min(even, odd)))
    return even > odd ? 'utf-16be' : 'utf-16le';
  if (isUtf8(bytes, isCut)) return 'utf-8';
  if (even + odd > 0) throw unreadable(source, 'it holds binary data, not text', SAVE_AS_UTF8);
  checkWestern(bytes, source);
  return 'windows-1252';
}

function isUtf8(bytes: Uint8Array, isCut: boolean): boolean {
  const decoder = new TextDecoder('utf-8', { fatal: true });
  try {
    for (let at = 0; at < bytes.length; at += ENCODING_SAMPLE_BYTES)
      decoder.decode(bytes.subarray(at, at + ENCODING_SAMPLE_BYTES), { stream: true });
    if (!isCut) decoder.decode();
    return true;
  } catch {
    return false;
  }
}

const isLetter = (byte = 0): boolean => (byte | 0x20) >= 0x61 && (byte | 0x20) <= 0x7a;
/** Unassigned or very rare in Windows-1252, and the first byte of most characters in Shift_JIS. */
const UNUSUAL: ReadonlySet<number> = new Set([0x81, 0x82, 0x83, 0x88, 0x8d, 0x8f, 0x90, 0x9d]);

/**
 * Any bytes are valid Windows-1252, so look at the runs of non-ASCII bytes. Western text has single accents among ASCII
 * letters. Other scripts have whole words of such bytes, and damaged UTF-8 has mostly valid sequences.
 */
function checkWestern(bytes: Uint8Array, source: Source): void {
  let [high, foreign, runs, utf8Runs] = [0, 0, 0, 0];
  for (let start = 0; start < bytes.length && runs < 10_000; start++) {
    if (bytes[start]! < 0x80) continue;
    let end = start;
    while (end < bytes.length && bytes[end]! >= 0x80) end++;
    runs++;
    high += end - start;
    if (end - start > 1 && isUtf8(bytes.subarray(start, end), false)) utf8Runs++;
    else if (end - start > (isLetter(bytes[start - 1]) ? 6 : 3) || UNUSUAL.has(bytes[start]!)) foreign += end - start;
    start = end;
  }
  if (foreign > high / 3)
    throw unreadable(
      source,
      'it is not UTF-8, and looks like an encoding of another alphabet, such as Windows-1251, Shift_JIS or GB18030',
      SAVE_AS_UTF8,
    );
  if (utf8Runs >= runs / 4)
    throw unreadable(source, 'it mixes UTF-8 with another encoding, or is cut inside a character', SAVE_AS_UTF8);
}

/** Decodes one chunk of a stream. Call it without a chunk at the end. */
export type ChunkDecoder = (chunk?: Uint8Array) => string;

/** The decoder drops a leading byte order mark, keeps line ends, and throws a HelioError for invalid bytes. */
export function chunkDecoder(encoding: TextEncoding, source: Source): ChunkDecoder {
  const decode = encoding.startsWith('utf-32') ? utf32Decoder(encoding === 'utf-32le') : platformDecoder(encoding);
  return (chunk) => {
    try {
      return decode(chunk);
    } catch {
      throw unreadable(source, `it begins as ${encoding.toUpperCase()} but has invalid bytes later`, SAVE_AS_UTF8);
    }
  };
}

function platformDecoder(encoding: string): ChunkDecoder {
  const decoder = new TextDecoder(encoding, { fatal: true });
  // Without `stream`, some releases of Node decode Windows-1252 as ISO 8859-1, which has no euro sign.
  return (chunk) => (chunk === undefined ? decoder.decode() : decoder.decode(chunk, { stream: true }));
}

/** TextDecoder has no UTF-32. It is only detected by its byte order mark, which is therefore the first character. */
function utf32Decoder(isLittleEndian: boolean): ChunkDecoder {
  const pending = new DataView(new ArrayBuffer(4));
  let count = 0;
  return (chunk) => {
    if (chunk === undefined && count % 4 !== 0) throw new RangeError('incomplete character');
    const characters: string[] = [];
    for (const byte of chunk ?? []) {
      pending.setUint8(count++ % 4, byte);
      if (count % 4 === 0 && count > 4) characters.push(String.fromCodePoint(pending.getUint32(0, isLittleEndian)));
    }
    return characters.join('');
  };
}

/**
 * @example decodeText(readFileSync(path), { name: path, code: 'HELIO-1001' }).text
 * @throws HelioError see {@link detectEncoding}
 */
export function decodeText(
  bytes: Uint8Array,
  source: Source,
): { readonly text: string; readonly encoding: TextEncoding } {
  const encoding = detectEncoding(bytes, source);
  const decode = chunkDecoder(encoding, source);
  let text = '';
  for (let at = 0; at < bytes.length; at += ENCODING_SAMPLE_BYTES)
    text += decode(bytes.subarray(at, at + ENCODING_SAMPLE_BYTES));
  return { text: text + decode(), encoding };
}
