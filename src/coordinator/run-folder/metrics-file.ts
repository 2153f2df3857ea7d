import { createReadStream } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { energyTotalsSchema } from '../../exchange/protocol/energy.ts';
import { tryParseJson } from '../../util/attempt.ts';
import { damagedLinesText } from '../../util/json-lines.ts';
import { logParts } from '../../util/log-file.ts';
import type { Say } from '../../util/notices.ts';
import type { LiveRecord } from '../report/records.ts';

/** Longer lines cannot be valid records. */
const MAX_LINE_CHARS = 16 * 2 ** 20;
const OVERSIZED = '(oversized)';

const [amount, island] = [z.number().min(0), z.string()];
const commonSchema = z.object({ kind: z.string(), atS: z.number().optional() });
/** The fields from which readers compute figures. Other kinds and fields, such as a later version's, pass unchecked. */
const SCHEMAS = new Map<string, z.ZodType>([
  ['progress', z.object({ island, progress: z.object({ step: amount, tokens: amount, cpuS: amount }) })],
  ['merge', z.object({ fragment: amount, version: amount, runStep: amount })],
  // JSON has null for the loss of a model that has diverged.
  ['evaluation', z.object({ runStep: amount, loss: z.number().nullable() })],
  ['rollback', z.object({ toStep: amount })],
  ['energy', z.object({ island, totals: energyTotalsSchema })],
  ['offence', z.object({ island, banned: z.boolean() })],
]);

/**
 * Streams the valid records of a run's metrics.jsonl of any size.
 * @param kinds selects records; default all
 * @param say receives a notice for each file with damaged lines, after the last record
 */
export async function* streamMetrics(
  folder: string,
  kinds?: readonly LiveRecord['kind'][],
  say?: Say,
): AsyncGenerator<LiveRecord> {
  // Damage may hide a line's kind, so only a reader that does not report it can skip lines unparsed.
  const marks = say === undefined ? kinds?.map((kind) => `"kind":"${kind}"`) : undefined;
  const damage = new Damage();
  for (const file of logParts(folder, 'metrics.jsonl')) {
    let number = 0;
    for await (const line of linesOf(file)) {
      number++;
      if (line === '' || marks?.some((mark) => line.includes(mark)) === false) continue;
      const json = tryParseJson(line);
      const record = recordOf(json);
      if (record === undefined) damage.skip({ file, number }, json === undefined && /^[{\0]/.test(line));
      else {
        damage.pass(record.atS);
        if (kinds?.includes(record.kind) !== false) yield record;
      }
    }
  }
  for (const notice of damage.notices) say?.(notice);
}

function recordOf(json: unknown): LiveRecord | undefined {
  const kind = commonSchema.safeParse(json).data?.kind;
  if (kind === undefined || SCHEMAS.get(kind)?.safeParse(json).success === false) return undefined;
  // Early versions made checkpoints only with all islands, and wrote no list of missing ones.
  return (kind === 'checkpoint' ? { missing: [], ...(json as object) } : json) as LiveRecord;
}

interface Line {
  readonly file: string;
  readonly number: number;
}

/** Counts skipped lines, except the torn last line of a process. The next process's `atS` restarts at zero. */
class Damage {
  readonly #files = new Map<string, { readonly first: number; readonly lines: number }>();
  #torn: Line | undefined;
  #lastS = 0;

  /** They name no path of the host, because viewers of the run may see them. */
  get notices(): readonly string[] {
    return [...this.#files].map(
      ([file, { first, lines }]) =>
        `${damagedLinesText(path.basename(file), first, lines)} The curves and totals from this log may be incomplete.`,
    );
  }

  skip(line: Line, mayBeTorn: boolean): void {
    this.#count(this.#torn);
    this.#torn = mayBeTorn ? line : undefined;
    if (!mayBeTorn) this.#count(line);
  }

  pass(atS: number): void {
    if (atS > 0 && atS >= this.#lastS) this.#count(this.#torn);
    [this.#torn, this.#lastS] = [undefined, atS];
  }

  #count(line: Line | undefined): void {
    if (line === undefined) return;
    const { first, lines } = this.#files.get(line.file) ?? { first: line.number, lines: 0 };
    this.#files.set(line.file, { first, lines: lines + 1 });
  }
}

/** Streams a file's lines, with {@link OVERSIZED} in place of long ones. Empty if the file does not exist. */
async function* linesOf(file: string): AsyncGenerator<string> {
  let parts: string[] = [];
  let length = 0;
  const end = (): string => {
    const line = length > MAX_LINE_CHARS ? OVERSIZED : parts.join('');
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
        yield end();
        append(part);
      }
    }
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error;
  }
  yield end();
}

const MAX_POINTS = 2_000;

/** [step, loss] */
export type ValidationCurve = readonly (readonly [number, number])[];

/** Reads the validation curve from metrics.jsonl, downsampled for a long run. */
export async function readValidation(folder: string, say?: Say): Promise<ValidationCurve> {
  const validation = new DownsampledCurve();
  for await (const record of streamMetrics(folder, ['evaluation', 'rollback'], say)) {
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
