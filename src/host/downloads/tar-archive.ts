/** A tar archive that is never stored. Its length is known in advance, and any byte range can be read (RFC 9110, 14). */

import { createHash } from 'node:crypto';
import { statSync } from 'node:fs';
import { open } from 'node:fs/promises';
import { Header, Pax } from 'tar';
import type { UploadFile } from '../../data/hub/upload.ts';

const BLOCK_BYTES = 512;
const PIECE_BYTES = 2 ** 16;

/** One version of a file. */
export interface FilePart {
  readonly file: string;
  readonly length: number;
  readonly mtimeMs: number;
}
type Part = Uint8Array | FilePart;

/** The same files give the same bytes: the entries have no time or owner. */
export class TarArchive {
  readonly bytes: number;
  /** A strong validator, which changes with any of the files. */
  readonly etag: string;
  readonly #parts: readonly Part[];

  /** @param folder the archive's only folder, which holds the files */
  constructor(folder: string, files: readonly UploadFile[]) {
    this.#parts = [...files.flatMap((file) => partsOf(folder, file)), new Uint8Array(2 * BLOCK_BYTES)];
    this.bytes = this.#parts.reduce((sum, { length }) => sum + length, 0);
    const hash = createHash('sha256');
    for (const part of this.#parts) hash.update('file' in part ? String(part.mtimeMs) : part);
    this.etag = `"${hash.digest('base64url').slice(0, 22)}"`;
  }

  /** The bytes [begin, end). @throws if a file has changed since the archive was laid out */
  async *read(begin = 0, end: number = this.bytes): AsyncGenerator<Uint8Array> {
    let offset = 0;
    for (const part of this.#parts) {
      const [from, to] = [Math.max(0, begin - offset), Math.min(part.length, end - offset)];
      offset += part.length;
      if (from >= to) continue;
      if ('file' in part) yield* readFilePart(part, from, to);
      else yield part.subarray(from, to);
    }
  }
}

function partsOf(folder: string, entry: UploadFile): readonly Part[] {
  const content = 'text' in entry ? Buffer.from(entry.text) : partOf(entry.file);
  const fields = { path: `${folder}/${entry.name}`, size: content.length };
  const header = new Header({ ...fields, type: 'File', mode: 0o644, mtime: new Date(0) });
  // A long or non-ASCII name, or a size from 8 GiB on, needs an extended header.
  const extension = header.encode() ? [new Pax(fields).encode()] : [];
  return [...extension, header.block!, content, new Uint8Array(-content.length & (BLOCK_BYTES - 1))];
}

function partOf(file: string): Part {
  const { size, mtimeMs } = statSync(file);
  return { file, length: size, mtimeMs };
}

/** The bytes [from, to). @throws if the file has changed */
export async function* readFilePart(part: FilePart, from: number, to: number): AsyncGenerator<Uint8Array> {
  const handle = await open(part.file);
  try {
    const isSame = (await handle.stat()).mtimeMs === part.mtimeMs;
    for (let at = from; at < to;) {
      const piece = Buffer.allocUnsafe(Math.min(PIECE_BYTES, to - at));
      const { bytesRead } = await handle.read(piece, 0, piece.length, at);
      if (!isSame || bytesRead === 0) throw new Error('A file of the archive has changed.');
      yield piece.subarray(0, bytesRead);
      at += bytesRead;
    }
  } finally {
    await handle.close();
  }
}

export interface RangeAnswer {
  readonly status: 200 | 206 | 416;
  readonly headers: Readonly<Record<string, string>>;
  readonly begin: number;
  readonly end: number;
}

/** Answers `Range` and `If-Range`. Several ranges and malformed ones are ignored, as the standard allows. */
export function answerRange(
  { bytes, etag }: Pick<TarArchive, 'bytes' | 'etag'>,
  header: (name: string) => string | undefined,
): RangeAnswer {
  const answer = (status: RangeAnswer['status'], begin: number, end: number, range?: string): RangeAnswer => {
    const headers = { etag, 'accept-ranges': 'bytes', 'content-length': String(end - begin) };
    return {
      status,
      begin,
      end,
      headers: { ...headers, ...(range && { 'content-range': `bytes ${range}/${bytes}` }) },
    };
  };
  const [, first = '', last = ''] = /^bytes=(\d{0,15})-(\d{0,15})$/i.exec(header('range') ?? '') ?? [];
  const isReversed = first !== '' && last !== '' && Number(last) < Number(first);
  if (first + last === '' || isReversed || (header('if-range') ?? etag) !== etag) return answer(200, 0, bytes);
  const begin = first === '' ? Math.max(0, bytes - Number(last)) : Number(first);
  const end = first === '' || last === '' ? bytes : Math.min(bytes, Number(last) + 1);
  return begin >= bytes ? answer(416, 0, 0, '*') : answer(206, begin, end, `${begin}-${end - 1}`);
}
