/**
 * Reads size, color model and orientation of a PNG or JPEG file without decoding it, so that limits apply before
 * anything is allocated. Sources: the PNG specification (W3C, third edition), ITU-T T.81 annex B, and Exif 2.32.
 */
import { crc32 } from 'node:zlib';

export interface ImageHeader {
  readonly type: 'png' | 'jpeg';
  /** Size in pixels as stored, before the Exif orientation is applied. */
  readonly width: number;
  readonly height: number;
  /** The Exif orientation, 1 to 8; 1 is upright. */
  readonly orientation: number;
  readonly is16Bit: boolean;
  readonly isCmyk: boolean;
}

/** A file that has the signature of PNG or JPEG and cannot be decoded. */
export class DamagedImage extends Error {}

const PNG_SIGNATURE = Buffer.from([0x89, 0x50, 0x4e, 0x47, 0x0d, 0x0a, 0x1a, 0x0a]);
/** Bytes that {@link imageTypeOf} needs. */
export const SIGNATURE_BYTES = PNG_SIGNATURE.length;

/** The type by content. File extensions are often wrong. */
export function imageTypeOf(bytes: Buffer): ImageHeader['type'] | undefined {
  if (PNG_SIGNATURE.equals(bytes.subarray(0, SIGNATURE_BYTES))) return 'png';
  return bytes[0] === 0xff && bytes[1] === 0xd8 && bytes[2] === 0xff ? 'jpeg' : undefined;
}

/** @throws DamagedImage */
export function readHeader(bytes: Buffer): ImageHeader {
  const type = imageTypeOf(bytes);
  const header = type === 'png' ? pngHeader(bytes) : type === 'jpeg' ? jpegHeader(bytes) : undefined;
  if (header === undefined || header.width === 0 || header.height === 0) throw new DamagedImage('no image header');
  return header;
}

interface Chunk {
  readonly type: string;
  readonly data: Buffer;
  /** The chunk's bytes, including its length, type and checksum fields. */
  readonly whole: Buffer;
}

function* pngChunks(bytes: Buffer): Generator<Chunk> {
  for (let at = SIGNATURE_BYTES; at + 12 <= bytes.length;) {
    const end = at + 12 + bytes.readUInt32BE(at);
    const type = bytes.toString('latin1', at + 4, at + 8);
    if (end > bytes.length) throw new DamagedImage('truncated');
    if (type === 'IEND') return;
    yield { type, data: bytes.subarray(at + 8, end - 4), whole: bytes.subarray(at, end) };
    at = end;
  }
}

function pngHeader(bytes: Buffer): ImageHeader | undefined {
  let header: Buffer | undefined;
  let orientation = 1;
  for (const { type, data } of pngChunks(bytes)) {
    if (type === 'IHDR') header ??= data;
    if (type === 'eXIf') orientation = orientationOf(data);
  }
  if (header?.length !== 13) return undefined;
  const [width, height] = [header.readUInt32BE(0), header.readUInt32BE(4)];
  return { type: 'png', width, height, orientation, is16Bit: header[8] === 16, isCmyk: false };
}

const PIXEL_CHUNKS = new Set(['IHDR', 'PLTE', 'tRNS', 'IDAT']);
const END_CHUNK = Buffer.from('0000000049454e44ae426082', 'hex');

/**
 * The PNG file with only the chunks that define its pixels. Compressed text and color profiles can be decompression
 * bombs.
 *
 * @throws DamagedImage if a checksum is wrong
 */
export function withoutPngMetadata(bytes: Buffer): Buffer {
  const kept: Buffer[] = [PNG_SIGNATURE];
  for (const { type, whole } of pngChunks(bytes)) {
    if (!PIXEL_CHUNKS.has(type)) continue;
    if (crc32(whole.subarray(4, -4)) !== whole.readUInt32BE(whole.length - 4)) throw new DamagedImage('wrong checksum');
    if (type === 'IHDR' && kept.length > 1) throw new DamagedImage('misplaced header');
    kept.push(whole);
  }
  return Buffer.concat([...kept, END_CHUNK]);
}

const APP1 = 0xe1;
const START_OF_SCAN = 0xda;
const isStartOfFrame = (marker: number): boolean => marker >> 4 === 0xc && ![0xc4, 0xc8, 0xcc].includes(marker);
const hasNoLength = (marker: number): boolean => marker <= 0x01 || (marker >= 0xd0 && marker <= 0xd9);

function jpegHeader(bytes: Buffer): ImageHeader | undefined {
  let frame: Buffer | undefined;
  let orientation: number | undefined;
  for (let at = 2; at + 4 <= bytes.length;) {
    const marker = bytes[at + 1]!;
    if (bytes[at] !== 0xff || marker === 0xff || hasNoLength(marker)) {
      at++;
      continue;
    }
    if (marker === START_OF_SCAN) break;
    const end = at + 2 + bytes.readUInt16BE(at + 2);
    const data = bytes.subarray(at + 4, end);
    if (isStartOfFrame(marker)) frame ??= data;
    if (marker === APP1 && data.toString('latin1', 0, 5) === 'Exif\0') orientation ??= orientationOf(data.subarray(6));
    at = end;
  }
  if (frame === undefined || frame.length < 6) return undefined;
  const [height, width] = [frame.readUInt16BE(1), frame.readUInt16BE(3)];
  return { type: 'jpeg', width, height, orientation: orientation ?? 1, is16Bit: false, isCmyk: frame[5] === 4 };
}

const ORIENTATION_TAG = 0x0112;

/** Reads the Exif orientation. Damaged metadata gives 1 (upright), as in image viewers. */
function orientationOf(tiff: Buffer): number {
  if (tiff.length < 8) return 1;
  const view = new DataView(tiff.buffer, tiff.byteOffset, tiff.length);
  const isLittleEndian = tiff[0] === 0x49;
  const directory = view.getUint32(4, isLittleEndian);
  if (directory + 2 > tiff.length) return 1;
  const end = Math.min(tiff.length, directory + 2 + 12 * view.getUint16(directory, isLittleEndian));
  for (let at = directory + 2; at + 12 <= end; at += 12) {
    if (view.getUint16(at, isLittleEndian) !== ORIENTATION_TAG) continue;
    const isLong = view.getUint16(at + 2, isLittleEndian) === 4;
    const value = isLong ? view.getUint32(at + 8, isLittleEndian) : view.getUint16(at + 8, isLittleEndian);
    return value >= 1 && value <= 8 ? value : 1;
  }
  return 1;
}
