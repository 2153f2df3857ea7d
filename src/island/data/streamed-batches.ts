import { type Batch, tokenBatch } from '../../data/batches.ts';
import { decodeTokens } from '../../data/token-stream.ts';
import { BYTES_OF, MAX_BLOCK_TOKENS, type StreamIndex } from '../../protocol/delivery.ts';
import { HelioError } from '../../util/errors.ts';
import type { DataPort } from './data-port.ts';
import { gunzipExactly } from './piece-loader.ts';

/** Blocks that are prefetched beyond those of the next batch. */
const PREFETCH_BLOCKS = 2;
const MAX_ATTEMPTS = 3;

/**
 * Batches of streamed text. The host has shuffled the rows, so batch `number` is simply rows `number * rows` onward.
 * Only the current and the prefetched blocks are in memory, and nothing is written to disk.
 */
export function streamedBatches(
  port: DataPort,
  { type, rowsPerBlock }: StreamIndex,
  rows: number,
  context: number,
): (number: number) => Promise<Batch> {
  const rowTokens = context + 1;
  if (rowsPerBlock > 1 && rowsPerBlock * rowTokens > MAX_BLOCK_TOKENS)
    throw invalid(`blocks of ${rowsPerBlock} rows are too large`);
  const bytes = rowsPerBlock * rowTokens * BYTES_OF[type];
  const blocks = new Map<number, Promise<Uint32Array>>();
  const blockOf = (row: number): number => Math.floor(row / rowsPerBlock);

  async function download(block: number): Promise<Uint32Array> {
    for (let attempt = 0; attempt < MAX_ATTEMPTS; attempt++) {
      const gzipped = await port.ask(`blocks/${block}`, 2 * bytes + 1024);
      // gzip checks its CRC-32.
      const content = await gunzipExactly(gzipped, bytes).catch(() => undefined);
      if (content !== undefined) return decodeTokens(new (type === 'u16' ? Uint16Array : Uint32Array)(content.buffer));
    }
    throw invalid(`block ${block} arrived corrupt ${MAX_ATTEMPTS} times`);
  }

  return async (number) => {
    const [first, last] = [blockOf(number * rows), blockOf((number + 2) * rows) + PREFETCH_BLOCKS];
    for (const block of blocks.keys()) if (block < first || block > last) blocks.delete(block);
    for (let block = first; block <= last; block++) {
      if (blocks.has(block)) continue;
      blocks.set(block, download(block));
      // A failed prefetch is repeated when its block is needed.
      blocks.get(block)!.catch(() => blocks.delete(block));
    }
    const read = Array.from({ length: rows }, async (_, i) => {
      const row = number * rows + i;
      const start = (row % rowsPerBlock) * rowTokens;
      return (await blocks.get(blockOf(row))!).subarray(start, start + rowTokens);
    });
    return tokenBatch(await Promise.all(read), rows, context);
  };
}

const invalid = (why: string): HelioError =>
  new HelioError('HELIO-4009', `The text that the host streams is invalid: ${why}.`, 'Tell the host, then join again.');
