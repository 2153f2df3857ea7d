import { existsSync } from 'node:fs';
import path from 'node:path';
import type { Summary } from '../../coordinator/report/summary.ts';
import { isHosted } from '../../coordinator/run-folder/run-lock.ts';
import { readStoredSummary } from '../../coordinator/run-folder/summary-file.ts';
import { ifDamaged } from '../../util/json-file.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { tell } from './context.ts';

export interface RunOutcome {
  /** How the last session ended, in one word. Scripts wait while it is `unfinished`, so `running` is not a value. */
  readonly status: string;
  readonly isRunning: boolean;
  readonly summary: Summary | undefined;
}

/** Reports a damaged summary on stderr. */
export function outcomeOf(folder: string): RunOutcome {
  let absence = 'unfinished';
  const summary = ifDamaged(
    () => readStoredSummary(folder),
    (error) => {
      absence = 'damaged';
      tell(sanitized(error.message, 1_000));
      return undefined;
    },
  );
  // A host may keep serving a finished run.
  const isRunning = summary?.status !== 'finished' && existsSync(path.join(folder, 'run.lock')) && isHosted(folder);
  return { status: sanitized(summary?.status ?? absence, 12), isRunning, summary };
}
