import { Lexer } from 'yaml';
import type { Source } from './problems.ts';
import { chunkDecoder, decodeText } from './text-encoding.ts';

/** The text of a YAML file as editors save it, and edits that keep the file's encoding. */

/** @throws HelioError if the encoding cannot be determined; see `decodeText` */
export function decodeYaml(bytes: Uint8Array, source: Source): string {
  const text = new TextDecoder().decode(bytes);
  // Invalid UTF-8 is tolerated if it occurs only in YAML comments.
  const isUtf8 =
    !text.includes('\0') &&
    (!text.includes('\ufffd') ||
      [...new Lexer().lex(text)].every((token) => token.startsWith('#') || !token.includes('\ufffd')));
  return isUtf8 ? text : decodeText(bytes, source).text;
}

/**
 * Repairs what copying from a web page or a chat adds: a code fence and no-break spaces around keys. Also converts
 * old Mac line ends. Every character keeps its offset.
 */
export const tidyYaml = (text: string): string =>
  text
    .replace(/\r(?!\n)/g, '\n')
    .replace(/^`(?=``\w* *\r?$)/gm, '#')
    .replace(/^[ \u00a0-]+|[:,{[] *\u00a0[ \u00a0]*|(?<![ \u00a0])[ \u00a0]+(?=[#}\]]|\r?$)/gm, (spaces) =>
      spaces.replaceAll('\u00a0', ' '),
    );

/**
 * Edits a file's text. The encoding, the byte order mark and all bytes outside the edit are kept.
 *
 * @param edit may only insert ASCII text
 */
export function editYamlBytes(bytes: Uint8Array, source: Source, edit: (text: string) => string): Uint8Array {
  const { text, encode } = reversiblyDecoded(bytes, source);
  const bomLength = bytes.length - encode(text).length;
  const edited = encode(edit(text));
  const result = new Uint8Array(bomLength + edited.length);
  result.set(bytes.subarray(0, bomLength));
  result.set(edited, bomLength);
  return result;
}

interface Reversible {
  /** The file's text, without a byte order mark. */
  readonly text: string;
  readonly encode: (text: string) => Uint8Array;
}

function reversiblyDecoded(bytes: Uint8Array, source: Source): Reversible {
  if (bytes.includes(0)) {
    const { text, encoding } = decodeText(bytes, source);
    if (encoding !== 'utf-8') return { text, encode: (edited) => encodeWide(edited, encoding) };
  }
  const utf8 = new TextDecoder().decode(bytes);
  if (!utf8.includes('\ufffd')) return { text: utf8, encode: (edited) => new TextEncoder().encode(edited) };
  // Windows-1252 has one character for each byte, so it also preserves the bytes of any other encoding.
  const decode = chunkDecoder('windows-1252', source);
  const characters = decode(Uint8Array.from({ length: 256 }, (_, byte) => byte));
  return {
    text: decode(bytes).replace(/^ï»¿/, ''),
    encode: (edited) => Uint8Array.from(edited, (character) => characters.indexOf(character)),
  };
}

/** UTF-16 and UTF-32, which TextEncoder lacks. */
function encodeWide(text: string, encoding: string): Uint8Array {
  const [is32, isLittleEndian] = [encoding.startsWith('utf-32'), encoding.endsWith('le')];
  const units = (is32 ? [...text] : text.split('')).map((unit) => unit.codePointAt(0)!);
  const view = new DataView(new ArrayBuffer(units.length * (is32 ? 4 : 2)));
  for (const [i, unit] of units.entries()) {
    if (is32) view.setUint32(4 * i, unit, isLittleEndian);
    else view.setUint16(2 * i, unit, isLittleEndian);
  }
  return new Uint8Array(view.buffer);
}
