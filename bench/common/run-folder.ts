import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import type { LiveRecord } from '../../src/coordinator/report/records.ts';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';

/** The package ships the dashboard. A source checkout would build it during the timed run. */
export function buildDashboard(): void {
  execFileSync(process.execPath, [path.join(PACKAGE_FOLDER, 'scripts/build/build-web.mjs')]);
}

/** The records that a run has written so far. */
export function recordsOf(run: string): readonly LiveRecord[] {
  const file = path.join(run, 'metrics.jsonl');
  // The last line is empty or still being written.
  const lines = existsSync(file) ? readFileSync(file, 'utf8').split('\n').slice(0, -1) : [];
  return lines.map((line) => JSON.parse(line) as LiveRecord);
}
