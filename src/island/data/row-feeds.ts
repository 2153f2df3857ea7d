import { type Batch, pairBatch, tokenBatch } from '../../data/batches.ts';
import { exampleBatch } from '../../data/examples.ts';
import { decodeTokens } from '../../data/token-stream.ts';
import {
  BYTES_OF,
  MAX_BLOCK_TOKENS,
  type RowShape,
  rowShapeOf,
  rowsPerStep,
  type ShardIndex,
  type StreamIndex,
} from '../../exchange/protocol/delivery.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import type { DataPort } from './data-port.ts';
import { ARRAYS, exampleRowsOf, gunzipAtMost, invalidData, type Numbers } from './decode.ts';
import type { BatchFeed } from './read-ahead.ts';
import { RowBuffer, type RowSource } from './row-buffer.ts';

/** Batches from rows that the host has put in order, so that a batch is consecutive rows. Nothing is written to disk. */

/** Without assigned ranges, this many blocks are prefetched beyond those of the next batch. */
const PREFETCH_BLOCKS = 2;
const MAX_ATTEMPTS = 3;

/** The settings of a job that decide which rows a batch has. */
interface Batching extends Pick<Job, 'batch' | 'context'> {
  readonly dpo?: object | undefined;
  readonly inner: Pick<Job['inner'], 'microBatches'>;
}

/** Downloads exactly the rows that the island reads. */
export function rowFeed(port: DataPort, index: ShardIndex, job: Batching, seed: number): BatchFeed {
  const shape = rowShapeOf(index, job.context);
  const minLength = index.kind === 'text' && index.documents !== null ? 0 : shape.maxLength;
  const source: RowSource<Numbers> = {
    chunkAt: (row, end) => [row, Math.min(shape.maxRows, end - row)],
    download: ([first, count]) =>
      download(port, `rows/${seed}/${first}/${count}`, count * shape.maxBytes, (content) =>
        splitRows(content, count, shape, minLength),
      ),
  };
  return feedOf(source, job, 0, (rows) => {
    if (index.kind === 'text') return textBatch(rows, job);
    const examples = exampleRowsOf(index, (row, from, count) => rows[row]!.subarray(from, from + count));
    return exampleBatch(examples, [...rows.keys()], rows.length);
  });
}

/** Downloads the blocks of streamed text that hold the island's rows. */
export function blockFeed(port: DataPort, { type, rowsPerBlock }: StreamIndex, job: Batching): BatchFeed {
  const rowTokens = job.context + 1;
  if (rowsPerBlock > (job.dpo === undefined ? 1 : 2) && rowsPerBlock * rowTokens > MAX_BLOCK_TOKENS)
    throw invalidData(`blocks of ${rowsPerBlock} rows are too large`);
  const bytes = rowsPerBlock * rowTokens * BYTES_OF[type];
  const source: RowSource<Numbers> = {
    chunkAt: (row) => [row - (row % rowsPerBlock), rowsPerBlock],
    download: ([first]) =>
      download(port, `blocks/${first / rowsPerBlock}`, bytes, (content) => {
        if (content.length !== bytes) return undefined;
        const tokens = new ARRAYS[type](content.buffer);
        return Array.from({ length: rowsPerBlock }, (_, row) =>
          tokens.subarray(row * rowTokens, (row + 1) * rowTokens),
        );
      }),
  };
  const stepsAhead = 1 + Math.ceil((PREFETCH_BLOCKS * rowsPerBlock) / rowsPerStep(job));
  return feedOf(source, job, stepsAhead, (rows) => textBatch(rows, job));
}

function feedOf(
  source: RowSource<Numbers>,
  job: Batching,
  stepsAhead: number,
  batchOf: (rows: readonly Numbers[]) => Batch,
): BatchFeed {
  const buffer = new RowBuffer(source);
  const perStep = rowsPerStep(job);
  const perBatch = perStep / job.inner.microBatches;
  return {
    stepsAhead,
    prefetch: (ranges) => buffer.prefetch(ranges.map(([first, count]) => [first * perStep, count * perStep])),
    batch: async (number) => batchOf(await buffer.read(number * perBatch, perBatch)),
  };
}

function textBatch(stored: readonly Numbers[], { dpo, context }: Batching): Batch {
  const rows = stored.map((row) => decodeTokens(row as Uint16Array | Uint32Array));
  return dpo === undefined ? tokenBatch(rows, rows.length, context) : pairBatch(rows, rows.length / 2, context);
}

/** @param parse returns undefined for malformed content */
async function download(
  port: DataPort,
  what: string,
  maxBytes: number,
  parse: (content: Uint8Array<ArrayBuffer>) => readonly Numbers[] | undefined,
): Promise<readonly Numbers[]> {
  for (let attempt = 0; attempt < MAX_ATTEMPTS; attempt++) {
    // No separate hash check is needed: decompression verifies gzip's CRC-32.
    const content = await gunzipAtMost(await port.ask(what, 2 * maxBytes + 1024), maxBytes).catch(() => undefined);
    const rows = content && parse(content);
    if (rows !== undefined) return rows;
  }
  throw invalidData(`${what} arrived corrupt ${MAX_ATTEMPTS} times`);
}

function splitRows(
  { buffer }: Uint8Array<ArrayBuffer>,
  count: number,
  { type, maxLength }: RowShape,
  minLength: number,
): readonly Numbers[] | undefined {
  const headerBytes = count * BYTES_OF.u32;
  if (buffer.byteLength < headerBytes) return undefined;
  const lengths = new Uint32Array(buffer, 0, count);
  if (lengths.some((length) => length < minLength || length > maxLength)) return undefined;
  if (headerBytes + lengths.reduce((sum, length) => sum + length) * BYTES_OF[type] !== buffer.byteLength)
    return undefined;
  const numbers = new ARRAYS[type](buffer.slice(headerBytes));
  let end = 0;
  return Array.from(lengths, (length) => {
    end += length;
    return numbers.subarray(end - length, end);
  });
}
