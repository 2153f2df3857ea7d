import { gzipSync } from 'node:zlib';
import { permutation } from '../../data/permutation.ts';
import { ReadingReport } from '../../data/reading-report.ts';
import { checkPairing } from '../../data/text/encode-pairs.ts';
import { documentOf } from '../../data/text/records.ts';
import { type TokenizedText, tokenize } from '../../data/text/tokenized-text.ts';
import { bytesPerTokenOf, encodeTokens, MASKED } from '../../data/token-stream.ts';
import type { Tokenizer } from '../../data/tokenizer.ts';
import { streamedDatasetOf } from '../../data-loading/hub-dataset-files.ts';
import { type Preparation, readOptionsOf, tokenizerOf } from '../../data-loading/preparation.ts';
import { parseDatasetName } from '../../hub/dataset-name.ts';
import { type HubEvents, type TrainingRowGroup, trainingRowGroups } from '../../hub/dataset-rows.ts';
import { MAX_BLOCK_TOKENS } from '../../protocol/delivery.ts';
import { heldOutShare } from '../../protocol/run-file/job.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { HelioError } from '../../util/errors.ts';

/**
 * Defines the data order of a streamed run. **It must never change**, or runs would not resume exactly.
 *
 * The row groups, epoch after epoch, are tokenized into one endless sequence of rows of `context + 1` tokens. That is
 * cut into windows of about `shuffleTokens`. Each window is shuffled by the run's seed and cut into blocks. Islands
 * that lease ranges read this sequence itself. Block `b` of the fixed shard `s` is its block `b * islands + s`.
 */

/** Where a window starts: a row group of the epoch, a line of it, and a token offset from the start of that line. */
export type Cursor = readonly [group: number, line: number, offset: number];

export interface Window {
  /** The window's blocks of tokens, gzipped. */
  readonly blocks: readonly Uint8Array[];
  readonly next: Cursor;
  /** Warnings about input that was dropped or guessed. Those already reported by an earlier window are omitted. */
  readonly notices: readonly string[];
}

const MAX_NOTICES = 100;
const MIN_BLOCKS_PER_WINDOW = 16;
/** Limits of one call of the tokenizer. Stored cursors depend on them. */
const SLICE = { lines: 256, characters: 2 ** 18 };

export function windowShapeOf(job: Job): { readonly rowsPerBlock: number; readonly blocksPerWindow: number } {
  const tokens = parseDatasetName(streamedDatasetOf(job)!).shuffleTokens!;
  const blockTokens = Math.min(MAX_BLOCK_TOKENS, tokens / MIN_BLOCKS_PER_WINDOW);
  const rowsPerBlock = Math.max(1, Math.floor(blockTokens / (job.context + 1)));
  return {
    // Blocks go to different islands, so a block holds whole pairs.
    rowsPerBlock: job.dpo === undefined ? rowsPerBlock : Math.max(2, rowsPerBlock - (rowsPerBlock % 2)),
    blocksPerWindow: Math.floor(tokens / blockTokens),
  };
}

/** Holds one row group and one window in memory. Calls must not overlap. */
export class WindowReader {
  readonly #job: Job;
  readonly #data: Extract<Job['data'], { readonly paths: unknown }>;
  readonly #reader: number | undefined;
  readonly #tokenizer: Tokenizer;
  readonly #events: HubEvents;
  readonly #reported = new Set<string>();
  #epoch: { readonly groups: AsyncGenerator<TrainingRowGroup, undefined>; taken: number } | undefined;
  #group: { readonly ordinal: number; readonly source: string; readonly lines: readonly string[] } | undefined;

  constructor(job: Job, preparation: Preparation, events: HubEvents) {
    if (preparation.kind !== 'text' || !('paths' in job.data)) throw new TypeError('only text is streamed');
    this.#job = job;
    this.#data = { ...job.data, heldOut: heldOutShare(job) };
    this.#reader = preparation.reader;
    this.#tokenizer = tokenizerOf(preparation);
    this.#events = events;
  }

  /** Waits out Hub outages. @throws HelioError HELIO-1003 when a Parquet file cannot be read */
  async window(number: number, start: Cursor): Promise<Window> {
    const { rowsPerBlock, blocksPerWindow } = windowShapeOf(this.#job);
    const [rows, rowTokens] = [rowsPerBlock * blocksPerWindow, this.#job.context + 1];
    const tokens = new Uint32Array(rows * rowTokens);
    const report = new ReadingReport();
    let cursor = start;
    for (let filled = 0; filled < tokens.length; ) {
      const [group, line, offset] = cursor;
      // Do not count a slice of the data again if the previous shuffle window already began it.
      const { slice, next } = await this.#slice(group, line, offset === 0 ? report : new ReadingReport());
      const part = slice.subarray(offset, offset + tokens.length - filled);
      tokens.set(part, filled);
      filled += part.length;
      cursor = offset + part.length < slice.length ? [group, line, offset + part.length] : next;
    }
    const together = this.#job.dpo === undefined ? 1 : 2;
    const shuffled = permutation(rows / together, this.#job.seed, number);
    const order = (row: number): number => together * shuffled(Math.floor(row / together)) + (row % together);
    const blocks = Array.from({ length: blocksPerWindow }, (_, index) => {
      const block = new Uint32Array(rowsPerBlock * rowTokens);
      for (let row = 0; row < rowsPerBlock; row++) {
        const from = order(index * rowsPerBlock + row) * rowTokens;
        block.set(tokens.subarray(from, from + rowTokens), row * rowTokens);
      }
      return gzipSync(encodeTokens(block, bytesPerTokenOf(this.#tokenizer.vocabularySize)));
    });
    const kindOf = (notice: string): string => notice.slice(0, notice.indexOf(':'));
    const isNew = (notice: string): boolean => this.#reported.size < MAX_NOTICES && !this.#reported.has(kindOf(notice));
    const notices = report.notices().filter(isNew);
    for (const notice of notices) this.#reported.add(kindOf(notice));
    return { blocks, next: cursor, notices };
  }

  async #slice(ordinal: number, first: number, report: ReadingReport): Promise<{ slice: Uint32Array; next: Cursor }> {
    if (this.#group?.ordinal !== ordinal) await this.#load(ordinal);
    if (this.#group === undefined) return { slice: new Uint32Array(), next: [0, 0, 0] };
    const { source, lines } = this.#group;
    const last = Math.min(lines.length, first + SLICE.lines);
    let end = first;
    for (let size = 0; end < last && size < SLICE.characters; end++) size += lines[end]!.length;
    const slice = this.#tokenize(lines.slice(first, end), source, report);
    return { slice, next: end < lines.length ? [ordinal, end, 0] : [ordinal + 1, 0, 0] };
  }

  /** Loads row group `ordinal`; `#group` is undefined past the epoch's end. Skipped groups cost only footer reads. */
  async #load(ordinal: number): Promise<void> {
    const epoch =
      this.#epoch !== undefined && this.#epoch.taken <= ordinal
        ? this.#epoch
        : { groups: trainingRowGroups(streamedDatasetOf(this.#job)!, this.#data, this.#events), taken: 0 };
    // Discard the generator: after it has thrown, it would look like a finished epoch.
    [this.#epoch, this.#group] = [undefined, undefined];
    let group: TrainingRowGroup | undefined;
    for (; epoch.taken <= ordinal; epoch.taken++) group = (await epoch.groups.next()).value;
    this.#epoch = epoch;
    if (group !== undefined) this.#group = { ordinal, source: group.source, lines: await group.lines() };
  }

  /** An invalid record is skipped: refusing it days into a run would leave no way to continue. */
  #tokenize(lines: readonly string[], source: string, report: ReadingReport): Uint32Array {
    const options = { ...readOptionsOf(this.#reader, this.#tokenizer), report };
    const orSkip = <T>(read: () => T | undefined): T[] => {
      try {
        const result = read();
        return result === undefined ? [] : [result];
      } catch (error) {
        if (!(error instanceof HelioError)) throw error;
        report.add(`Skipped as invalid (${error.what.replace(source, 'a row').replace(/\.$/, '')})`, source);
        return [];
      }
    };
    const documents = lines
      .flatMap((line) => orSkip(() => documentOf(line, source, this.#data.field, options)))
      .flatMap((document) => orSkip(() => checkPairing(document, this.#job.dpo !== undefined)));
    let text: TokenizedText;
    try {
      text = tokenize(this.#tokenizer, documents);
    } catch {
      // A chat template can reject a conversation.
      text = tokenize(
        this.#tokenizer,
        documents.flatMap((one) => orSkip(() => tokenize(this.#tokenizer, [one]) && one)),
      );
    }
    if (this.#data.packing) return text.tokens.read(0, text.tokens.length);
    const { context } = this.#job;
    return paddedRows(text, context + 1, (tokens) => {
      report.add(`Truncated to the context of ${context} tokens, in one shuffle window`, source);
      report.add('Lost to truncation, in one shuffle window', source, 'token', tokens);
    });
  }
}

/** One row for each document, truncated, or padded with masked tokens. */
function paddedRows(
  { tokens, documents }: TokenizedText,
  rowTokens: number,
  onTruncated: (tokens: number) => void,
): Uint32Array {
  const rows = new Uint32Array(documents.length * rowTokens).fill(MASKED);
  documents.forEach((start, row) => {
    const length = (documents[row + 1] ?? tokens.length) - start;
    if (length > rowTokens) onTruncated(length - rowTokens);
    rows.set(tokens.read(start, Math.min(rowTokens, length)), row * rowTokens);
  });
  return rows;
}
