import { createReadStream } from 'node:fs';
import type { LiveRecord } from '../report/records.ts';
import { logParts } from '../util/log-file.ts';

/** Longer lines cannot be valid records and are skipped. */
const MAX_LINE_CHARS = 16 * 2 ** 20;

/** Streams a run's metrics.jsonl of any size, skipping truncated lines. `kinds` selects records; default all. */
export async function* streamMetrics(
  folder: string,
  kinds?: readonly LiveRecord['kind'][],
): AsyncGenerator<LiveRecord> {
  const marks = kinds?.map((kind) => `"kind":"${kind}"`);
  for (const file of logParts(folder, 'metrics.jsonl')) {
    for await (const line of linesOf(file)) {
      if (marks?.some((mark) => line.includes(mark)) === false) continue;
      const record = parsed(line);
      if (record !== undefined && kinds?.includes(record.kind) !== false) yield record;
    }
  }
}

function parsed(line: string): LiveRecord | undefined {
  try {
    const record: unknown = JSON.parse(line);
    if (typeof record !== 'object' || record === null || !('kind' in record)) return undefined;
    // Early versions made checkpoints only with all islands, and wrote no list of missing ones.
    return (record.kind === 'checkpoint' ? { missing: [], ...record } : record) as LiveRecord;
  } catch {
    return undefined;
  }
}

/** Streams a file's lines, skipping oversized ones. Empty if the file does not exist. */
async function* linesOf(file: string): AsyncGenerator<string> {
  let parts: string[] = [];
  let length = 0;
  const end = (): string | undefined => {
    const line = length > MAX_LINE_CHARS ? undefined : parts.join('');
    [parts, length] = [[], 0];
    return line;
  };
  const append = (part: string): void => {
    length += part.length;
    if (length <= MAX_LINE_CHARS) parts.push(part);
    else parts = [];
  };
  try {
    for await (const piece of createReadStream(file, { encoding: 'utf8', highWaterMark: 2 ** 18 })) {
      const [first, ...others] = (piece as string).split('\n') as [string, ...string[]];
      append(first);
      for (const part of others) {
        const line = end();
        if (line !== undefined) yield line;
        append(part);
      }
    }
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error;
  }
  const last = end();
  if (last !== undefined && last !== '') yield last;
}

const MAX_POINTS = 2_000;

/** [step, loss] */
export type ValidationCurve = readonly (readonly [number, number])[];

/** Reads the validation curve from metrics.jsonl, downsampled for a long run. */
export async function readValidation(folder: string): Promise<ValidationCurve> {
  const validation = new DownsampledCurve();
  for await (const record of streamMetrics(folder, ['evaluation', 'rollback'])) {
    if (record.kind === 'evaluation') validation.add(record.runStep, record.loss);
    if (record.kind === 'rollback') validation.points = validation.points.filter(([step]) => step <= record.toStep);
  }
  return validation.points;
}

/** A curve of bounded size. When it is full, every second point is dropped and the sampling interval doubles. */
class DownsampledCurve {
  points: (readonly [number, number])[] = [];
  #every = 1;
  #seen = 0;

  add(x: number, y: number): void {
    if (this.#seen++ % this.#every !== 0) return;
    this.points.push([x, y]);
    if (this.points.length < MAX_POINTS) return;
    this.points = this.points.filter((_, i) => i % 2 === 0);
    this.#every *= 2;
  }
}
