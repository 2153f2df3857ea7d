import { existsSync } from 'node:fs';
import path from 'node:path';
import type { Summary } from '../../report/summary.ts';
import { isHosted } from '../../run-folder/run-lock.ts';
import { readStoredSummary } from '../../run-folder/summary-file.ts';
import { ifDamaged } from '../../util/json-file.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { tell } from './context.ts';

/** A run's status in one word, and the summary of its last session. Reports a damaged summary on stderr. */
export function outcomeOf(folder: string): { readonly status: string; readonly summary: Summary | undefined } {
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
  return { status: isRunning ? 'running' : sanitized(summary?.status ?? absence, 12), summary };
}
