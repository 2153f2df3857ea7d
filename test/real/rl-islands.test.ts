import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import type { Summary } from '../../src/report/summary.ts';
import { CliProcess } from '../compat/cli-process.ts';
import { checkOut, ROOT } from '../compat/releases.ts';
import { PYTHON } from '../pytorch/python.ts';
import { writeRlRun } from './rl-run.ts';

/** Reinforcement learning through `serve` and `join`, with the PyTorch engine and with a released island. */

async function served(steps: number) {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-rl-'));
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  writeRlRun(folder, steps);
  const start = (checkout: string, ...args: string[]): CliProcess => {
    const started = new CliProcess(checkout, folder, args, { HELIOTROPE_PYTHON: PYTHON });
    onTestFinished(() => started.stop());
    return started;
  };
  const host = start(ROOT, 'serve', 'rl.yaml', '--port', '0', '--no-lan', '--jsonl');
  const link = await host.link();
  return {
    host,
    join: (checkout: string, name: string, ...more: string[]) =>
      start(checkout, 'join', link, '--name', name, '--state', name, '--threads', '1', ...more),
    summary: (): Summary => JSON.parse(readFileSync(path.join(folder, 'runs/rl/summary.json'), 'utf8')),
  };
}

describe('a reinforcement learning run', { timeout: 600_000 }, () => {
  it.skipIf(PYTHON === undefined)('learns with both roles on PyTorch, and rejects no rollout', async () => {
    const { host, join, summary } = await served(30);
    const islands = ['learner', 'rollout'].map((role) =>
      join(ROOT, role, '--role', role, '--engine', 'pytorch', '--device', 'cpu'),
    );
    await Promise.all([host, ...islands].map((each) => each.succeeds()));
    for (const { stderr } of islands) expect(stderr).toContain('training with PyTorch');
    expect(summary().rl).toMatchObject({
      heldOutReward: { before: 0, after: 1 },
      groups: { accepted: 120, rejected: 0 },
    });
  });

  it('tells an island of release 0.2.0 why it cannot join, and finishes without it', async () => {
    const { host, join, summary } = await served(2);
    await expect(join(checkOut('6f310474'), 'old').succeeds()).rejects.toThrow(
      /HELIO-4006 .*uses reinforcement learning.*the version that the host has/s,
    );
    await Promise.all([host, join(ROOT, 'a'), join(ROOT, 'b')].map((each) => each.succeeds()));
    expect(summary().islandDetails.map(({ island }) => island)).toEqual(['a', 'b']);
  });
});
