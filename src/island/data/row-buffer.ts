import type { BatchRange, Ranges } from '../../exchange/protocol/ranges.ts';

/** Rows of the training order, which the host sends in chunks. */
export interface RowSource<Row> {
  /** The rows of the request that holds `row`. Rows from `end` on are not wanted. */
  chunkAt(row: number, end: number): BatchRange;
  download(chunk: BatchRange): Promise<readonly Row[]>;
}

/** A chunk has up to 256 KiB, unless one row has more. */
const CHUNKS_AHEAD = 32;
/** Leaves two of an island's six connections for rows that are needed now. */
const MAX_PREFETCHES = 4;

interface Chunk<Row> {
  readonly first: number;
  readonly end: number;
  /** Undefined until the download starts. */
  rows?: Promise<readonly Row[]> | undefined;
}

/** Holds the rows that an island reads next in memory, and downloads them ahead of time. */
export class RowBuffer<Row> {
  readonly #source: RowSource<Row>;
  /** The most recently wanted chunk is last. */
  readonly #chunks = new Set<Chunk<Row>>();
  #queue: Chunk<Row>[] = [];
  #downloads = 0;

  constructor(source: RowSource<Row>) {
    this.#source = source;
  }

  /** Replaces the rows to download, given in the order of their use. */
  prefetch(ranges: Ranges): void {
    for (const chunk of this.#chunks) if (chunk.rows === undefined) this.#chunks.delete(chunk);
    this.#queue = this.#cover(ranges, CHUNKS_AHEAD);
    // Some chunks stay after their use, because a range is often assigned to the same island again.
    for (const chunk of this.#chunks) if (this.#chunks.size > 2 * CHUNKS_AHEAD) this.#chunks.delete(chunk);
    this.#startQueued();
  }

  async read(first: number, count: number): Promise<readonly Row[]> {
    const parts = this.#cover([[first, count]], Number.POSITIVE_INFINITY).map(async (chunk) =>
      (await this.#start(chunk)).slice(Math.max(0, first - chunk.first), first + count - chunk.first),
    );
    return (await Promise.all(parts)).flat();
  }

  /** The chunks that hold the ranges, in order. Missing ones are added, and no two overlap. */
  #cover(ranges: Ranges, maxChunks: number): Chunk<Row>[] {
    const covering: Chunk<Row>[] = [];
    for (const [first, count] of ranges) {
      for (let row = first; row < first + count && covering.length < maxChunks;) {
        const chunk = this.#chunkAt(row, first + count);
        this.#chunks.delete(chunk);
        this.#chunks.add(chunk);
        covering.push(chunk);
        row = chunk.end;
      }
    }
    return covering;
  }

  #chunkAt(row: number, maxEnd: number): Chunk<Row> {
    let end = maxEnd;
    for (const chunk of this.#chunks) {
      if (chunk.first > row) end = Math.min(end, chunk.first);
      else if (row < chunk.end) return chunk;
    }
    const [first, count] = this.#source.chunkAt(row, end);
    return { first, end: first + count };
  }

  #startQueued(): void {
    while (this.#downloads < MAX_PREFETCHES && this.#queue.length > 0) void this.#start(this.#queue.shift()!);
  }

  #start(chunk: Chunk<Row>): Promise<readonly Row[]> {
    if (chunk.rows !== undefined) return chunk.rows;
    this.#downloads++;
    chunk.rows = this.#source.download([chunk.first, chunk.end - chunk.first]);
    void chunk.rows
      // A failed prefetch is repeated when its rows are needed, and the error is thrown then.
      .catch(() => this.#chunks.delete(chunk))
      .then(() => {
        this.#downloads--;
        this.#startQueued();
      });
    return chunk.rows;
  }
}
