import { appendFileSync, existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { makeFolder } from '../../src/util/files.ts';
import { WorkerPool } from '../common/worker-pool.ts';
import type { Trial, TrialResult } from './trial.ts';

/** Trial results, appended to a file as they finish, so that an interrupted benchmark resumes. */
export class Results {
  readonly #file: string;
  readonly #known = new Map<string, TrialResult>();

  constructor(file: string) {
    this.#file = file;
    makeFolder(path.dirname(file));
    if (!existsSync(file)) return;
    const text = readFileSync(file, 'utf8');
    // Terminate a truncated last line, so that the next result is not appended to it. That trial is rerun.
    if (text !== '' && !text.endsWith('\n')) appendFileSync(file, '\n');
    for (const line of text.split('\n')) {
      if (!line.endsWith('}')) continue;
      const { key, result } = JSON.parse(line) as { readonly key: string; readonly result: TrialResult };
      this.#known.set(key, result);
    }
  }

  of(trial: Trial): TrialResult | undefined {
    return this.#known.get(keyOf(trial));
  }

  keep(trial: Trial, result: TrialResult): void {
    this.#known.set(keyOf(trial), result);
    appendFileSync(this.#file, `${JSON.stringify({ key: keyOf(trial), result })}\n`);
  }
}

/** Cache version. Increment it when a change alters what trials measure. */
const EPOCH = 4;
const keyOf = (trial: Trial): string =>
  JSON.stringify([EPOCH, trial], (_, value: unknown) =>
    value !== null && typeof value === 'object' && !Array.isArray(value)
      ? Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)))
      : value,
  );

/** Runs trials in one process per core. @param onResult called for each trial; an invalid trial has an error */
export async function runTrials(
  trials: readonly Trial[],
  onResult: (trial: Trial, outcome: TrialResult | { readonly error: string }) => void,
): Promise<void> {
  const pool = new WorkerPool<Trial, TrialResult>(path.join(import.meta.dirname, 'worker.ts'));
  const failed = ({ message }: Error) => ({ error: message });
  await Promise.all(trials.map(async (trial) => onResult(trial, await pool.run(trial).catch(failed))));
  await pool.close();
}
