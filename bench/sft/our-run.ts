import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { storedJobOf } from '../../src/config/run-file.ts';
import type { LiveRecord } from '../../src/report/records.ts';
import type { Summary } from '../../src/report/summary.ts';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';
import { descendantsCpuS } from './cpu-time.ts';
import { BASE, type Files } from './material.ts';
import { heliotrope } from './programs.ts';
import type { Training, Validation } from './report.ts';

const POLL_MS = 250;

/**
 * Runs `heliotrope train`, and exports the model that it delivers to `folder`/model.
 * @param changes the keys of the run file beside the base and the data
 */
export async function trainAndExport(files: Files, changes: object, folder: string): Promise<Training> {
  const data = { paths: files.train, validation: files.validation };
  writeFileSync(path.join(folder, 'sft.yaml'), JSON.stringify({ model: BASE, data, ...changes }));
  const run = path.join(folder, 'runs/sft');
  buildDashboard();
  const startS = descendantsCpuS();
  const curve: Validation[] = [];
  const poll = (): void => {
    for (const { runStep, loss, tokens } of validationsOf(run).slice(curve.length))
      curve.push({ step: runStep, loss, tokens, cpuS: descendantsCpuS() - startS });
  };
  const timer = setInterval(poll, POLL_MS);
  const summary = await heliotrope<Summary>(folder, 'train', 'sft.yaml', '--device', 'cpu').finally(() =>
    clearInterval(timer),
  );
  poll();
  const cpuS = descendantsCpuS() - startS;
  await heliotrope(folder, 'export', run, '--out', 'model');
  const { optimizer, rate } = storedJobOf(run).inner;
  for (const large of ['home', 'runs/sft/model']) rmSync(path.join(folder, large), { recursive: true, force: true });
  return { curve, cpuS, trained: summary.trainedParameters, note: `${optimizer} at ${rate}` };
}

/** The package ships the dashboard. A source checkout would build it during the timed run. */
export function buildDashboard(): void {
  execFileSync(process.execPath, [path.join(PACKAGE_FOLDER, 'scripts/build/build-web.mjs')]);
}

const validationsOf = (run: string) => recordsOf(run).filter((record) => record.kind === 'evaluation');

/** The records that a run has written so far. */
export function recordsOf(run: string): readonly LiveRecord[] {
  const file = path.join(run, 'metrics.jsonl');
  // The last line is empty or still being written.
  const lines = existsSync(file) ? readFileSync(file, 'utf8').split('\n').slice(0, -1) : [];
  return lines.map((line) => JSON.parse(line) as LiveRecord);
}
