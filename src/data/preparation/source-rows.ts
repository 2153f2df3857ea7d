import { permutation } from '../../data/permutation.ts';
import type { ReadingReport } from '../../data/reading-report.ts';
import { MASKED } from '../../data/token-stream.ts';
import { HelioError } from '../../util/errors.ts';
import type { Cursor, SliceReader } from './stream-slices.ts';

/** A source's next row: the epoch, the number and start of a shuffle buffer in it, and the rows taken from that. */
export type SourcePosition = readonly [epoch: number, buffer: number, ...start: Cursor, taken: number];

export const SOURCE_START: SourcePosition = [0, 0, 0, 0, 0, 0];

export interface SourceShape {
  /** Tokens in a row, or in the two rows of a pair. */
  readonly rowTokens: number;
  readonly bufferRows: number;
  readonly seeds: readonly number[];
}

interface Buffer {
  readonly epoch: number;
  readonly number: number;
  readonly tokens: Uint32Array;
  readonly rows: number;
  readonly order: (index: number) => number;
  /** Undefined if the epoch ends with this buffer. */
  readonly next: Cursor | undefined;
}

/**
 * The endless sequence of one source's rows. A shuffle buffer ends with its epoch, so each epoch holds every token once,
 * however small the source is. The last row of an epoch is padded.
 */
export class SourceRows {
  readonly #name: string;
  readonly #slices: SliceReader;
  readonly #shape: SourceShape;
  #buffer: Buffer | undefined;

  constructor(name: string, slices: SliceReader, shape: SourceShape) {
    this.#name = name;
    this.#slices = slices;
    this.#shape = shape;
  }

  /** @throws HelioError HELIO-1003 if the source has no valid record */
  async read(
    position: SourcePosition,
    report: ReadingReport,
  ): Promise<{ readonly row: Uint32Array; readonly next: SourcePosition }> {
    const [epoch, number, group, line, offset, taken] = position;
    if (this.#buffer?.epoch !== epoch || this.#buffer.number !== number)
      this.#buffer = await this.#fill(epoch, number, [group, line, offset], report);
    const { tokens, rows, order, next } = this.#buffer;
    if (taken < rows) {
      const from = order(taken) * this.#shape.rowTokens;
      const row = tokens.subarray(from, from + this.#shape.rowTokens);
      return { row, next: [epoch, number, group, line, offset, taken + 1] };
    }
    if (rows === 0 && number === 0)
      throw new HelioError('HELIO-1003', `The source ${this.#name} has no valid record.`, 'Start a run without it.');
    return this.read(next === undefined ? [epoch + 1, 0, 0, 0, 0, 0] : [epoch, number + 1, ...next, 0], report);
  }

  async #fill(epoch: number, number: number, start: Cursor, report: ReadingReport): Promise<Buffer> {
    const { rowTokens, bufferRows, seeds } = this.#shape;
    this.#buffer = undefined;
    const parts: Uint32Array[] = [];
    let [next, filled]: [Cursor | undefined, number] = [start, 0];
    while (next !== undefined && filled < bufferRows * rowTokens) {
      const part = await this.#slices.read(next, bufferRows * rowTokens - filled, report, epoch);
      if (part !== undefined) parts.push(part.tokens);
      filled += part?.tokens.length ?? 0;
      next = part?.next;
    }
    // A row of one token has no target.
    const rows = Math.ceil(Math.max(0, filled - 1) / rowTokens);
    const tokens = new Uint32Array(rows * rowTokens + 1).fill(MASKED, filled);
    let at = 0;
    for (const part of parts) {
      tokens.set(part, at);
      at += part.length;
    }
    return { epoch, number, tokens, rows, order: permutation(rows, ...seeds, epoch, number), next };
  }
}
