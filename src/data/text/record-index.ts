/** Random access to the records of JSON Lines files, so that they can be read in an order other than the files'. */
import { hash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { bytesOf, writeFileAtomic } from '../../util/files.ts';
import { RowHashes } from '../row-order.ts';
import type { Document } from './document.ts';
import { readPieces, readRanges, type TextFile } from './text-file.ts';

export interface RecordFile {
  readonly file: TextFile & { readonly bytes: number; readonly documents: number };
  /** Parses the line with this number, from 1. Undefined for a blank line or a record that is left out. */
  read(line: string, number: number): Document | undefined;
}

/** Records are fetched in groups, so that a file is opened once for many of them. */
const GROUP = { records: 4_096, bytes: 2 ** 22 };

/** A record's training content, without its place in the files. Versions 4 and 5 split records alike. */
const contentOf = (document: Document): string =>
  JSON.stringify(document, (key, value: unknown) =>
    key === 'source' || key === 'isBeforeV5' ? undefined : typeof value === 'bigint' ? String(value) : value,
  );

/** A native digest of the content. A conversation's text only repeats its messages. */
export const digestOf = (document: Document): string =>
  hash('sha1', contentOf(document.conversation === undefined ? document : { ...document, text: '' }), 'base64');

const RECORD_BYTES = 24;
const CHECKSUM_BYTES = 4;

const checksumOf = (index: Uint8Array): Buffer => hash('sha1', index, 'buffer').subarray(0, CHECKSUM_BYTES);

/** A cached index without its checksum; undefined if it is missing or damaged. A shorter one would drop records. */
function readIndex(file: string): ArrayBuffer | undefined {
  if (bytesOf(file) % RECORD_BYTES !== CHECKSUM_BYTES) return undefined;
  const bytes = readFileSync(file);
  const index = new Uint8Array(bytes.subarray(0, -CHECKSUM_BYTES));
  return checksumOf(index).equals(bytes.subarray(-CHECKSUM_BYTES)) ? index.buffer : undefined;
}

/** Takes 24 bytes of memory for each record, and holds none of their text. */
export class RecordIndex {
  /** The hash of each record's content. */
  readonly keys: Float64Array;
  readonly #files: readonly RecordFile[];
  /** For each record: its file, its line number, and the offsets of its first byte and after its last. */
  readonly #places: Uint32Array;

  /**
   * Parses all records once. Each file must be smaller than 4 GiB.
   *
   * @param isDigested gives other keys, faster
   * @param cache a file that keeps the index for other processes; its name must identify the records
   */
  constructor(files: readonly RecordFile[], isDigested = false, cache?: string) {
    this.#files = files;
    const buffer = cache === undefined ? undefined : readIndex(cache);
    if (buffer !== undefined) {
      this.keys = new Float64Array(buffer, 0, buffer.byteLength / RECORD_BYTES);
      this.#places = new Uint32Array(buffer, this.keys.byteLength);
      return;
    }
    const lines = files.reduce((sum, { file }) => sum + file.documents, 0);
    const hashes = new RowHashes(lines);
    this.#places = new Uint32Array(4 * lines);
    let count = 0;
    for (const [index, { file, read }] of files.entries()) {
      let number = 0;
      for (const { text, end: pieceEnd } of readPieces(file, 0, file.bytes, 'whole lines')) {
        // Counted from the end, because decoding drops a byte order mark.
        let begin = pieceEnd - Buffer.byteLength(text);
        for (const line of text.replace(/\n$/, '').split('\n')) {
          const end = begin + Buffer.byteLength(line);
          const document = read(line, ++number);
          if (document !== undefined) {
            this.#places.set([index, number, begin, end], 4 * count);
            hashes.addText(count++, isDigested ? digestOf(document) : contentOf(document));
          }
          begin = end + 1;
        }
      }
    }
    this.keys = hashes.keys().subarray(0, count);
    if (cache === undefined) return;
    const arrays = [this.keys, this.#places.subarray(0, 4 * count)];
    const index = Buffer.concat(arrays.map(({ buffer, byteLength }) => new Uint8Array(buffer, 0, byteLength)));
    writeFileAtomic(cache, Buffer.concat([index, checksumOf(index)]));
  }

  *documents(records: Uint32Array): Generator<Document> {
    for (let next = 0; next < records.length;) {
      const group: { file: number; number: number; begin: number; end: number }[] = [];
      for (let bytes = 0; next < records.length && group.length < GROUP.records && bytes < GROUP.bytes; next++) {
        const [file, number, begin, end] = this.#places.subarray(4 * records[next]!, 4 * records[next]! + 4);
        group.push({ file: file!, number: number!, begin: begin!, end: end! });
        bytes += end! - begin!;
      }
      const lines = new Map(
        [...Map.groupBy(group, ({ file }) => file)].map(([file, ranges]) => [
          file,
          readRanges(this.#files[file]!.file, ranges).values(),
        ]),
      );
      for (const { file, number } of group) {
        const document = this.#files[file]!.read(Buffer.from(lines.get(file)!.next().value!).toString(), number);
        if (document !== undefined) yield document;
      }
    }
  }
}
