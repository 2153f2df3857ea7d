/** The runs that this home has trained for, newest first. The receipts stay the proof; this is their summary. */
import path from 'node:path';
import { z } from 'zod';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { runKindOf } from '../../../exchange/protocol/run-file/run-kind.ts';
import { writeFileAtomic } from '../../../util/files.ts';
import { readOrSetAside, readRebuildable } from '../../../util/json-file.ts';
import { sanitized } from '../../../util/terminal-text.ts';

const recordSchema = z.object({
  /** The run's id. */
  run: z.string(),
  /** HOST:PORT. */
  host: z.string(),
  /** The run's purpose, in a few words. */
  purpose: z.string(),
  /** The step at which the run ends at the latest. */
  totalSteps: z.number(),
  startedMs: z.number(),
  lastMs: z.number(),
  /** Merged work, from the host's receipts. */
  updates: z.number(),
  steps: z.number(),
  /** Null while the island takes part, and after a crash. */
  ending: z.enum(['finished', 'left', 'failed']).nullable(),
});
export type RunRecord = z.output<typeof recordSchema>;

const historySchema = z.array(recordSchema);

const MAX_RUNS = 200;
const fileOf = (folder: string): string => path.join(folder, 'runs.json');

export const readRunHistory = (folder: string, say?: (notice: string) => void): readonly RunRecord[] =>
  readRebuildable(fileOf(folder), historySchema, say, 'Earlier runs are not listed; their receipts are unaffected.') ??
  [];

/** Adds a run, or replaces its record. @throws HelioError HELIO-3002 to 3004 */
export function saveRunRecord(folder: string, record: RunRecord, say?: (notice: string) => void): void {
  const known = readOrSetAside(fileOf(folder), historySchema, say, 'The list of runs starts again.') ?? [];
  const others = known.filter(({ run }) => run !== record.run);
  writeFileAtomic(fileOf(folder), `${JSON.stringify([record, ...others].slice(0, MAX_RUNS))}\n`);
}

/** A run's id is its name and eight hexadecimal digits. */
export const runNameOf = (id: string): string => id.replace(/-[0-9a-f]{8}$/, '');

export function purposeOf(job: Job): string {
  const { architecture, base, lora, classifier } = job.model;
  const kind = runKindOf(job).name;
  if (kind === 'analytics') return 'Answering a statistical query';
  if (architecture === 'mlp') return 'Training a model on a table';
  if (architecture === 'cnn') return 'Training an image classifier';
  // A base may be a folder on the host, whose last part names it.
  const model = base === undefined ? 'a language model' : sanitized(base.split(/[\\/]/).findLast(Boolean) ?? base, 100);
  if (classifier !== undefined)
    return `Fine-tuning ${model} on labelled ${classifier.input === 'text' ? 'texts' : 'images'}`;
  if (job.rl !== undefined) return `Reinforcement learning for ${model}`;
  return base === undefined ? `Training ${model}` : `Fine-tuning ${model}${lora === undefined ? '' : ' with LoRA'}`;
}
