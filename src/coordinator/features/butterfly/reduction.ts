import { chunkBounds } from '../../../exchange/outer/chunks.ts';
import { encodedBytes } from '../../../exchange/outer/codecs/numbers.ts';
import { type Offer, type PeerAddress, type Reduce, sumCodecOf } from '../../../exchange/protocol/butterfly.ts';

/**
 * Schedules the reduce-scatter of one merge: each chunk is summed by one island. An island that leaves or straggles is
 * replaced. The last chunks also go to a second island, and the first response is used (backup tasks: Dean and Ghemawat
 * 2004, "MapReduce", section 3.6), because TCP can starve one of many flows on a slow link for half a minute. Pure: the
 * caller supplies events and time.
 */

/** An island's offered update, and its scale factor in the sum. */
export interface ReductionPart {
  readonly island: string;
  readonly offer: Offer;
  readonly holder: PeerAddress;
  readonly scale: number;
}

interface Task {
  readonly chunk: number;
  readonly island: string;
  readonly sinceMs: number;
}

export type ReductionOutcome = 'open' | 'whole' | 'failed';

/** The delay before an unreachable island is probed again. */
export const REPROBE_MS = 600_000;

const MAX_TRIES = 3;
/** A task is late after this multiple of the median duration. */
const STRAGGLER_FACTOR = 4;
const MIN_TIMEOUT_MS = 3_000;
/** Once at most 1/4 of the chunks are open, a task gets a backup after this multiple of the longest finished task. */
const BACKUP_FACTOR = 1.5;
const MIN_BACKUP_MS = 1_000;
/** The hard timeout: a fixed time, plus the transfer time at a minimum bandwidth. */
const HARD_TIMEOUT_MS = 20_000;
const MIN_BYTES_PER_S = 16 * 1024;
/** Tolerance for rounding in the norm of a sum. */
const ROUNDING = 1.02;

export class Reduction {
  readonly version: number;
  readonly parts: readonly ReductionPart[];
  readonly #elements: number;
  readonly #count: number;
  readonly #open = new Map<number, Task[]>();
  readonly #tookMs: number[] = [];
  /** Islands whose task of summing a chunk timed out. */
  readonly #late = new Set<string>();
  /** Islands whose chunk was summed sooner by a backup task on another island. */
  readonly #overtaken = new Set<string>();
  /** Failed downloads: island `by` could not get a chunk of the update of island `of`. */
  readonly #failed: { readonly by: string; readonly of: string }[] = [];
  /** By island: the number of summed chunks from which its update is missing. */
  readonly #missing = new Map<string, number>();

  /** @param elements the size of the fragment */
  constructor(version: number, elements: number, parts: readonly ReductionPart[]) {
    this.version = version;
    this.parts = parts;
    this.#elements = elements;
    this.#count = parts[0]!.offer.chunks.length;
    for (let chunk = 0; chunk < this.#count; chunk++) this.#open.set(chunk, []);
  }

  /** Assigns each chunk that no island is summing, and starts backup tasks for stragglers. */
  ask(
    nowMs: number,
    isConnected: (island: string) => boolean,
  ): {
    readonly outcome: ReductionOutcome;
    readonly questions: readonly { readonly island: string; readonly question: Reduce }[];
  } {
    const questions: { island: string; question: Reduce }[] = [];
    for (const [chunk, tasks] of this.#open) {
      const late = tasks.filter((task) => isConnected(task.island) && this.#isLate(task, nowMs));
      for (const { island } of late) this.#late.add(island);
      const isAwaited = tasks.some((task) => isConnected(task.island) && !late.includes(task));
      if (isAwaited && (tasks.length > 1 || !this.#needsBackup(tasks[0]!, nowMs))) continue;
      const next = tasks.length < MAX_TRIES ? this.#nextFor(chunk, tasks, isConnected) : undefined;
      if (next === undefined && isAwaited) continue;
      if (next === undefined) return { outcome: 'failed', questions: [] };
      tasks.push({ chunk, island: next, sinceMs: nowMs });
      questions.push({ island: next, question: this.questionOf(chunk) });
    }
    return { outcome: this.#open.size === 0 ? 'whole' : 'open', questions };
  }

  /** Picks an island to sum a chunk: idle ones first, those that timed out last. */
  #nextFor(chunk: number, tasks: readonly Task[], isConnected: (island: string) => boolean): string | undefined {
    const turn = (at: number): string => this.parts[(chunk + at) % this.parts.length]!.island;
    const free = this.parts
      .map((_, at) => turn(at))
      .filter((island) => isConnected(island) && !tasks.some((task) => task.island === island));
    const busy = new Set([...this.#open.values()].flat().map(({ island }) => island));
    const inTime = free.filter((island) => !this.#late.has(island));
    return inTime.find((island) => !busy.has(island)) ?? inTime[0] ?? free[0];
  }

  #isLate({ chunk, sinceMs }: Task, nowMs: number): boolean {
    const passedMs = nowMs - sinceMs;
    const half = this.#tookMs.toSorted((a, b) => a - b)[Math.ceil(this.#count / 2) - 1];
    const bytes = this.parts.length * this.#bytesOf(chunk);
    if (half !== undefined && passedMs > Math.max(MIN_TIMEOUT_MS, STRAGGLER_FACTOR * half)) return true;
    return passedMs > HARD_TIMEOUT_MS + (1000 * bytes) / MIN_BYTES_PER_S;
  }

  /** Whether a task needs a backup: few chunks are still open, and it has run longer than every finished task. */
  #needsBackup({ sinceMs }: Task, nowMs: number): boolean {
    if (this.#tookMs.length === 0 || this.#open.size > Math.ceil(this.#count / 4)) return false;
    return nowMs - sinceMs > Math.max(MIN_BACKUP_MS, BACKUP_FACTOR * Math.max(...this.#tookMs));
  }

  #sizeOf(chunk: number): number {
    const { begin, end } = chunkBounds(this.#elements, this.#count, chunk);
    return end - begin;
  }

  #bytesOf(chunk: number): number {
    return encodedBytes(this.parts[0]!.offer.codec, this.#sizeOf(chunk));
  }

  questionOf(chunk: number): Reduce {
    const { fragment, codec } = this.parts[0]!.offer;
    return {
      kind: 'reduce',
      fragment,
      version: this.version,
      chunk,
      elements: this.#sizeOf(chunk),
      codec,
      parts: this.parts.map(({ offer, holder, scale }) => ({ ...offer.chunks[chunk]!, scale, from: holder })),
    };
  }

  has(chunk: number): boolean {
    return chunk < this.#count;
  }

  /** Whether the island was asked to sum this chunk, and the sum is still outstanding. */
  awaits(chunk: number, island: string): boolean {
    return this.#open.get(chunk)?.some((task) => task.island === island) === true;
  }

  /** The expected codec, size and norm bound of a chunk sum. */
  expected(chunk: number) {
    const codec = sumCodecOf(this.parts[0]!.offer.codec);
    const longest = this.parts.reduce(
      (sum, { offer, scale }) => sum + Math.abs(scale) * Math.sqrt(offer.chunks[chunk]!.squares),
      0,
    );
    return {
      chunk,
      count: this.#count,
      codec,
      bytes: encodedBytes(codec, this.#sizeOf(chunk)),
      mostLength: ROUNDING * longest,
    };
  }

  /** Records a finished chunk. @param missing indexes of the parts that the sum lacks */
  done(chunk: number, by: string, missing: readonly number[], nowMs: number): void {
    const tasks = this.#open.get(chunk) ?? [];
    const at = tasks.findIndex(({ island }) => island === by);
    const task = tasks[at];
    if (task === undefined) return;
    for (const { island } of tasks.slice(0, at)) this.#overtaken.add(island);
    this.#tookMs.push(nowMs - task.sinceMs);
    this.#open.delete(chunk);
    for (const place of new Set(missing)) {
      const of = this.parts[place]?.island;
      if (of === undefined) continue;
      this.#failed.push({ by, of });
      this.#missing.set(of, (this.#missing.get(of) ?? 0) + 1);
    }
  }

  /** Stragglers: islands whose chunk was summed first by an island that was asked later. */
  get overtaken(): readonly string[] {
    return [...this.#overtaken];
  }

  /** Islands whose update is missing from more than half of the chunks. */
  get lost(): readonly string[] {
    return [...this.#missing].flatMap(([island, chunks]) => (2 * chunks > this.#count ? [island] : []));
  }

  /** Islands to exclude so the rest can connect: those that timed out, then greedily those in most failed fetches. */
  get unreachable(): readonly string[] {
    const out = new Set(this.#late);
    for (;;) {
      const left = this.#failed.filter(({ by, of }) => !out.has(by) && !out.has(of));
      if (left.length === 0) return [...out];
      const counts = new Map<string, number>();
      for (const { by, of } of left) {
        // If two islands cannot connect, prefer to exclude the one that did not respond.
        counts.set(of, (counts.get(of) ?? 0) + 1.5);
        counts.set(by, (counts.get(by) ?? 0) + 1);
      }
      out.add([...counts].toSorted((a, b) => b[1] - a[1])[0]![0]);
    }
  }
}

/** An island that is overtaken in this many consecutive merges is excluded from the direct exchange. */
const MAX_IN_A_ROW = 3;

/** Tracks islands whose chunks are repeatedly finished first by a backup task. */
export class Stragglers {
  readonly #inARow = new Map<string, number>();

  /** @returns the islands that must upload to the coordinator from now on */
  after({ parts, overtaken, unreachable }: Pick<Reduction, 'parts' | 'overtaken' | 'unreachable'>): readonly string[] {
    const out = new Set(unreachable);
    for (const { island } of parts) {
      const times = overtaken.includes(island) ? (this.#inARow.get(island) ?? 0) + 1 : 0;
      if (times === MAX_IN_A_ROW) out.add(island);
      if (times === 0 || out.has(island)) this.#inARow.delete(island);
      else this.#inARow.set(island, times);
    }
    return [...out];
  }
}
