/**
 * The values that a run reports to its trackers. They are stored as `scalars.jsonl`, from which a tracker catches up.
 */
import { readFile } from 'node:fs/promises';
import path from 'node:path';
import { z } from 'zod';
import { tryParseJson } from '../../../util/attempt.ts';
import { parseLog, reportDamage } from '../../../util/json-lines.ts';
import type { Say } from '../../../util/notices.ts';

export const HISTORY_FILE = 'scalars.jsonl';
/** Event files hold float32 values. */
export const MAX_SCALAR = 1e38;

const step = z.int().min(0);
/** Unix time. */
const atS = z.number().min(0).max(1e11);
const name = z.string().regex(/^[\w./-]{1,250}$/);

const entrySchema = z.discriminatedUnion('kind', [
  z.object({ kind: z.literal('settings'), atS, step, settings: z.record(name, z.string()) }),
  /** Values by the names that transformers' `Trainer` logs, such as `loss` and `eval_loss`. */
  z.object({
    kind: z.literal('scalars'),
    atS,
    step,
    values: z.record(name, z.number().min(-MAX_SCALAR).max(MAX_SCALAR)),
  }),
  /** The run has returned to `step`. Earlier entries with later steps describe discarded work. */
  z.object({ kind: z.literal('rollback'), atS, step }),
]);
export type Entry = Readonly<z.output<typeof entrySchema>>;
export type Scalars = Extract<Entry, { kind: 'scalars' }>;
export type Settings = Extract<Entry, { kind: 'settings' }>['settings'];

export const encodeEntry = (entry: Entry): Uint8Array => Buffer.from(`${JSON.stringify(entry)}\n`);

/** Skips lines that are truncated or invalid: the file may come from an archive. */
export async function readHistory(folder: string, say?: Say): Promise<Entry[]> {
  const file = path.join(folder, HISTORY_FILE);
  const text = await readFile(file, 'utf8').catch((error: NodeJS.ErrnoException) => {
    if (error.code !== 'ENOENT') throw error;
    return '';
  });
  const { records, damaged } = parseLog(text, (line) => entrySchema.safeParse(tryParseJson(line)).data);
  reportDamage(file, damaged, 'The trackers of reportTo lack those points.', say);
  return [...records];
}

/** The scalars that no rollback has discarded. */
export function keptScalars(entries: readonly Entry[]): readonly Scalars[] {
  let kept: Scalars[] = [];
  for (const entry of entries) {
    if (entry.kind === 'scalars') kept.push(entry);
    if (entry.kind === 'rollback') kept = kept.filter(({ step }) => step <= entry.step);
  }
  return kept;
}

export const countRollbacks = (entries: readonly Entry[]): number =>
  entries.filter(({ kind }) => kind === 'rollback').length;

export const latestSettings = (entries: readonly Entry[]): Settings | undefined =>
  entries.findLast((entry) => entry.kind === 'settings')?.settings;
