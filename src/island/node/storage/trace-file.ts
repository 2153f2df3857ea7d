import { appendFileSync, closeSync, existsSync, openSync, readSync, statSync } from 'node:fs';
import { explainSystemError } from '../../../util/errors.ts';
import { writeFileAtomic, writePiecesAtomic } from '../../../util/files.ts';
import type { Span } from '../../core/platform.ts';

/**
 * An island's timeline in the Trace Event Format, for ui.perfetto.dev: one process per island, one thread per lane. The
 * format allows a missing closing bracket, so the file is valid at all times.
 */

const LANES: readonly Span['lane'][] = ['training', 'exchange', 'upload', 'download'];
/** Tracing stops after this many spans per process (about 30 MB), and does not start if the file has this size. */
const MAX_SPANS = 250_000;
const MAX_BYTES = 64 * 2 ** 20;
const FLUSH_SPANS = 500;
/** Shorter wait spans are omitted. */
const SHORTEST_WAIT_MS = 0.2;

export class TraceFile {
  readonly #file: string;
  readonly #pid: number;
  #lines: string[];
  #spans = 0;

  /** @param island the island's label in the timeline @throws HelioError if the file cannot be written */
  constructor(file: string, island: string) {
    this.#file = file;
    this.#pid = pidOf(island);
    const named = (name: string, tid: number, label: string): string =>
      JSON.stringify({ ph: 'M', pid: this.#pid, tid, name, args: { name: label } });
    this.#lines = [named('process_name', 0, island), ...LANES.map((lane, i) => named('thread_name', i + 1, lane))];
    if (!existsSync(file)) writeFileAtomic(file, OPENING);
    if (statSync(file).size >= MAX_BYTES) this.#spans = MAX_SPANS;
    this.flush();
  }

  add({ lane, name, startMs, endMs }: Span): void {
    if (name === 'wait' && endMs - startMs < SHORTEST_WAIT_MS) return;
    if (this.#spans++ >= MAX_SPANS) return;
    const ts = Math.round((performance.timeOrigin + startMs) * 1000);
    const dur = Math.max(1, Math.round((endMs - startMs) * 1000));
    this.#lines.push(JSON.stringify({ ph: 'X', pid: this.#pid, tid: LANES.indexOf(lane) + 1, name, ts, dur }));
    if (this.#lines.length >= FLUSH_SPANS) this.flush();
  }

  flush(): void {
    if (this.#lines.length === 0) return;
    try {
      appendFileSync(this.#file, this.#lines.map((line) => `${line},\n`).join(''));
    } catch (error) {
      throw explainSystemError(error, `write the trace ${this.#file}`);
    }
    this.#lines = [];
  }
}

const OPENING = '[\n';

/** Concatenates the islands' traces into one file, streaming. */
export function joinTraces(files: readonly string[], into: string): void {
  const there = files.filter((file) => existsSync(file));
  if (there.length > 0) writePiecesAtomic(into, joined(there));
}

function* joined(files: readonly string[]): Generator<Uint8Array> {
  yield Buffer.from(OPENING);
  for (const file of files) yield* piecesAfter(file, OPENING.length);
  yield Buffer.from('{}]\n');
}

function* piecesAfter(file: string, from: number): Generator<Uint8Array> {
  const piece = Buffer.alloc(2 ** 20);
  const descriptor = openSync(file, 'r');
  try {
    for (let at = from; ;) {
      const bytes = readSync(descriptor, piece, 0, piece.length, at);
      if (bytes === 0) return;
      at += bytes;
      yield piece.subarray(0, bytes);
    }
  } finally {
    closeSync(descriptor);
  }
}

/** Hashes an island's name to a process id, so that several traces can be shown together. */
const pidOf = (island: string): number =>
  [...island].reduce((hash, character) => (Math.imul(hash, 31) + character.charCodeAt(0)) & 0x7fff_ffff, 7);
