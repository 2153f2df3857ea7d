import { gzipSync } from 'node:zlib';
import { permutation } from '../../data/permutation.ts';
import { ReadingReport } from '../../data/reading-report.ts';
import { bytesPerTokenOf, encodeTokens } from '../../data/token-stream.ts';
import { MAX_BLOCK_TOKENS } from '../../exchange/protocol/delivery.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { parseDatasetName } from '../hub/dataset-name.ts';
import type { HubEvents } from '../hub/dataset-rows.ts';
import { streamedDatasetOf } from '../loading/hub-dataset-files.ts';
import { type Preparation, tokenizerOf } from '../loading/preparation.ts';
import { type Cursor, hubGroups, SliceReader } from './stream-slices.ts';

export type { Cursor };

/**
 * Defines the data order of a streamed data set. **It must never change**, or runs would not resume exactly.
 *
 * The row groups, epoch after epoch, are tokenized into one endless sequence of rows of `context + 1` tokens. That is
 * cut into windows of about `shuffleTokens`. Each window is shuffled by the run's seed and cut into blocks. Islands
 * that follow ranges read this sequence itself. Block `b` of the fixed shard `s` is its block `b * islands + s`.
 */

export interface Window<Position = Cursor> {
  /** The window's blocks of tokens, gzipped. */
  readonly blocks: readonly Uint8Array[];
  readonly next: Position;
  /** Warnings about input that was dropped or guessed. Those already reported by an earlier window are omitted. */
  readonly notices: readonly string[];
}

export interface WindowShape {
  readonly rowsPerBlock: number;
  readonly blocksPerWindow: number;
}

const MAX_NOTICES = 100;
const MIN_BLOCKS_PER_WINDOW = 16;

/** @param tokens in a window */
export function windowShapeOf(
  job: Job,
  tokens = parseDatasetName(streamedDatasetOf(job)!).shuffleTokens!,
): WindowShape {
  const blockTokens = Math.min(MAX_BLOCK_TOKENS, tokens / MIN_BLOCKS_PER_WINDOW);
  const rowsPerBlock = Math.max(1, Math.floor(blockTokens / (job.context + 1)));
  return {
    // Blocks go to different islands, so a block holds whole pairs.
    rowsPerBlock: job.dpo === undefined ? rowsPerBlock : Math.max(2, rowsPerBlock - (rowsPerBlock % 2)),
    blocksPerWindow: Math.floor(tokens / blockTokens),
  };
}

/** Cuts a window's tokens into blocks, as islands download them. */
export function blocksOf(tokens: Uint32Array, blocks: number, vocabularySize: number): readonly Uint8Array[] {
  const length = tokens.length / blocks;
  return Array.from({ length: blocks }, (_, i) =>
    gzipSync(encodeTokens(tokens.subarray(i * length, (i + 1) * length), bytesPerTokenOf(vocabularySize))),
  );
}

/** A filter that passes each kind of notice once. */
export function firstNotices(): (report: ReadingReport) => readonly string[] {
  const reported = new Set<string>();
  return (report) => {
    const findings = report.findings().filter(({ kind }) => reported.size < MAX_NOTICES && !reported.has(kind));
    for (const { kind } of findings) reported.add(kind);
    return findings.map(({ notice }) => notice);
  };
}

/** Holds one row group and one window in memory. Calls must not overlap. */
export class WindowReader {
  readonly #job: Job;
  readonly #vocabularySize: number;
  readonly #slices: SliceReader;
  readonly #newNotices = firstNotices();

  constructor(job: Job, preparation: Preparation, events: HubEvents) {
    if (preparation.kind !== 'text' || !('paths' in job.data)) throw new TypeError('only text is streamed');
    const tokenizer = tokenizerOf(preparation);
    this.#job = job;
    this.#vocabularySize = tokenizer.vocabularySize;
    this.#slices = new SliceReader(job, tokenizer, preparation.reader, hubGroups(job, events));
  }

  /** Waits out Hub outages. @throws HelioError HELIO-1003 when a Parquet file cannot be read */
  async window(number: number, start: Cursor): Promise<Window> {
    const { rowsPerBlock, blocksPerWindow } = windowShapeOf(this.#job);
    const [rows, rowTokens] = [rowsPerBlock * blocksPerWindow, this.#job.context + 1];
    const tokens = new Uint32Array(rows * rowTokens);
    const report = new ReadingReport();
    let cursor = start;
    for (let filled = 0; filled < tokens.length;) {
      // Do not count a slice of the data again if the previous shuffle window already began it.
      const part = await this.#slices.read(
        cursor,
        tokens.length - filled,
        cursor[2] === 0 ? report : new ReadingReport(),
      );
      tokens.set(part?.tokens ?? [], filled);
      filled += part?.tokens.length ?? 0;
      cursor = part?.next ?? [0, 0, 0];
    }
    const together = this.#job.dpo === undefined ? 1 : 2;
    const order = permutation(rows / together, this.#job.seed, number);
    const [shuffled, length] = [new Uint32Array(tokens.length), together * rowTokens];
    for (let i = 0; i < rows / together; i++) {
      const from = order(i) * length;
      shuffled.set(tokens.subarray(from, from + length), i * length);
    }
    const blocks = blocksOf(shuffled, blocksPerWindow, this.#vocabularySize);
    return { blocks, next: cursor, notices: this.#newNotices(report) };
  }
}
