import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { onTestFinished } from 'vitest';
import type { Summary } from '../../../src/coordinator/report/summary.ts';
import { CliProcess } from '../../compat/cli-process.ts';
import { ROOT } from '../../compat/releases.ts';
import { writeRlRun } from '../../real/rl-run.ts';

/** Hosts a tiny reinforcement learning run with `serve`, for islands that join as processes. */
export async function served(steps: number, python: string | undefined, ofHost = ROOT) {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-rl-'));
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  writeRlRun(folder, steps);
  const start = (checkout: string, ...args: string[]): CliProcess => {
    const started = new CliProcess(checkout, folder, args, { HELIOTROPE_PYTHON: python });
    onTestFinished(() => started.stop());
    return started;
  };
  const host = start(ofHost, 'serve', 'rl.yaml', '--port', '0', '--no-lan', '--jsonl');
  const link = await host.link();
  return {
    host,
    join: (checkout: string, name: string, ...more: string[]) =>
      start(checkout, 'join', link, '--name', name, '--state', name, '--threads', '1', ...more),
    summary: (): Summary => JSON.parse(readFileSync(path.join(folder, 'runs/rl/summary.json'), 'utf8')),
  };
}
