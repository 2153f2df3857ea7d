/** Tells what kind of training data a file holds, from its name and its first bytes. */

import { createReadStream } from 'node:fs';
import { pipeline, type Readable } from 'node:stream';
import { createGunzip, createZstdDecompress } from 'node:zlib';
import { asyncBufferFromFile, parquetMetadataAsync, parquetSchema } from 'hyparquet';
import { parquetShape } from '../../../data/parquet.ts';
import { readRecords } from '../../../data/text/record-files.ts';
import { layoutOfColumns } from '../../../data/text/records.ts';
import { orUndefined } from '../../../util/attempt.ts';
import { HelioError } from '../../../util/errors.ts';
import { foldName } from '../../../util/formats/cells.ts';
import { readTableFile } from '../../../util/formats/table-file.ts';
import { decodeText } from '../../../util/formats/text-encoding.ts';
import { inspectRecords, inspectText, isTabSeparated, type TextContent } from './inspect-text.ts';

export type FileContent =
  | TextContent
  /** Files with the same `header` are parts of one table. */
  | { readonly kind: 'table'; readonly header: string }
  | { readonly kind: 'images'; readonly shape: readonly number[] }
  | { readonly kind: 'labels'; readonly count: number };

const HEAD_BYTES = 2 ** 14;
const MAX_RECORD_BYTES = 2 ** 22;

const unusable = (reason: string): FileContent => ({ kind: 'unusable', reason });

/**
 * @param wantsTable decides for a file that can be read as a table or as text; by default, its content does
 * @returns undefined for a file whose name is not that of training data
 */
export async function inspectFile(file: string, wantsTable?: boolean): Promise<FileContent | undefined> {
  const name = file.toLowerCase().replace(/\.(gz|zst)$/, '');
  const isCompressed = name.length < file.toLowerCase().length;
  try {
    if (name.endsWith('.txt') && wantsTable !== false && isTabSeparated(await readHead(file), wantsTable)) {
      const content = await inspectTable(file, wantsTable);
      if (wantsTable || content.kind === 'table') return content;
    }
    if (/\.(txt|md|rst)$/.test(name)) return await inspectStart(file, inspectText, HEAD_BYTES);
    if (/\.(jsonl|ndjson|json)$/.test(name)) return await inspectJson(file);
    if (/\.(xlsx|parquet)$/.test(name) && isCompressed) return unusable('is compressed; unpack it');
    if (/\.(csv|tsv|data|xlsx)$/.test(name)) return await inspectTable(file, wantsTable);
    if (name.endsWith('.parquet')) return await inspectParquet(file);
    if (/[.-](idx\d?|ubyte)$/.test(name)) return inspectIdx(await readHead(file));
    if (/\.(png|jpe?g|webp|gif|bmp|tiff?)$/.test(name))
      return unusable('is a picture; images are read as PNG or JPEG, in one subfolder for each class');
    if (/\.(xls|ods)$/.test(name)) return unusable('is a spreadsheet; save it as .xlsx or CSV');
    if (/\.(pdf|docx?|odt|epub)$/.test(name)) return unusable('is a document; save it as plain text');
    return undefined;
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException;
    return unusable(`cannot be read (${code ?? message})`);
  }
}

/** The columns of a table, or the fields of a file's first record. Undefined for other files, and for damaged ones. */
export async function columnsOfFile(file: string): Promise<readonly string[] | undefined> {
  const name = file.toLowerCase().replace(/\.(gz|zst)$/, '');
  const source = { name: file, code: 'HELIO-1003' } as const;
  try {
    if (name.endsWith('.parquet')) return (await parquetShape(file)).columns;
    if (/\.([ct]sv|xlsx|json)$/.test(name)) return (await readTableFile(file, { source })).header;
    if (!/\.(jsonl|ndjson)$/.test(name)) return undefined;
    const head = await readHead(file, (each) => each.includes(10, 8) || each.length >= MAX_RECORD_BYTES);
    const { text } = decodeText(head, source);
    const first = orUndefined(() => JSON.parse(text.trim().split(/[\r\n]/)[0]!));
    return first && !Array.isArray(first) ? Object.keys(first) : (await readTableFile(file, { source })).header;
  } catch {
    // The file's reader reports why.
    return undefined;
  }
}

/** The first bytes of a file, decompressed, until `isEnough` accepts them. */
async function readHead(file: string, isEnough = (head: Buffer) => head.length >= HEAD_BYTES): Promise<Buffer> {
  const source = createReadStream(file);
  const decompress = /\.gz$/i.test(file) ? createGunzip() : /\.zst$/i.test(file) ? createZstdDecompress() : undefined;
  // An error of either stream ends the loop below.
  const stream: Readable = decompress === undefined ? source : pipeline(source, decompress, () => {});
  let head = Buffer.alloc(0);
  for await (const chunk of stream) {
    head = Buffer.concat([head, chunk as Buffer]);
    if (isEnough(head)) break;
  }
  return head;
}

/** Files whose columns differ only in case and order are parts of one table. */
async function inspectTable(file: string, wantsTable = false): Promise<FileContent> {
  try {
    const { header } = await readTableFile(file, { source: { name: '', code: 'HELIO-1003' } });
    const records = wantsTable ? undefined : answersIn(header);
    if (records !== undefined && (await hasRecordCells(file, records))) return records;
    return { kind: 'table', header: header.map(foldName).sort().join(',') };
  } catch (error) {
    if (error instanceof HelioError) return unusable(error.what.trim().replace(/\.$/, ''));
    throw error;
  }
}

/** Recognizes conversations, and prompts with answers. A `text` column alone is as likely a feature of a table. */
function answersIn(columns: readonly string[]): TextContent | undefined {
  const kind = layoutOfColumns(columns.filter((name) => foldName(name) !== 'text'));
  return kind === 'text' ? { kind, hasPrompts: true } : kind && { kind };
}

/** Columns named `messages` or `rejected` may just as well hold counts. */
async function hasRecordCells(file: string, { kind }: TextContent): Promise<boolean> {
  const cells = Object.entries((await readRecords(file)).records[0]?.fields ?? {});
  if (kind === 'conversations') return cells.some(([, cell]) => Array.isArray(cell) || /^\s*\[/.test(String(cell)));
  const numeric = cells.filter(([, cell]) => !Number.isNaN(Number(cell))).map(([name]) => name);
  return answersIn(numeric) === undefined;
}

async function inspectStart(file: string, inspect: typeof inspectText, bytes: number): Promise<FileContent> {
  const head = await readHead(file, ({ length }) => length >= bytes);
  return inspect(head, head.length >= bytes);
}

/** The first record may be longer than the usual sample. */
async function inspectJson(file: string): Promise<FileContent> {
  const content = await inspectStart(file, inspectRecords, HEAD_BYTES);
  return content.kind === 'unusable' ? inspectStart(file, inspectRecords, MAX_RECORD_BYTES) : content;
}

async function inspectParquet(file: string): Promise<FileContent> {
  const metadata = await parquetMetadataAsync(await asyncBufferFromFile(file));
  const columns = parquetSchema(metadata).children.map(({ element }) => element.name);
  const kind = layoutOfColumns(columns);
  if (kind !== undefined) return answersIn(columns) ?? { kind };
  if (columns.includes('content')) return { kind: 'text', field: 'content' };
  return { kind: 'table', header: columns.join(',') };
}

/** The header is two zero bytes, the type (8: unsigned bytes), the rank, and a big-endian size per dimension. */
function inspectIdx(head: Buffer): FileContent {
  const rank = head[3] ?? 0;
  if (head.length < 4 + 4 * rank || head.readUInt16BE(0) !== 0 || head[2] !== 8 || ![1, 3, 4].includes(rank))
    return unusable('is not an IDX file of images or labels');
  const shape = Array.from({ length: rank }, (_, i) => head.readUInt32BE(4 + 4 * i));
  return rank === 1 ? { kind: 'labels', count: shape[0]! } : { kind: 'images', shape };
}
