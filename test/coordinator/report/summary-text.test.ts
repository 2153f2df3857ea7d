import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { simulateWorld } from '../../../src/api/simulate/simulation.ts';
import { parseWorld, type WorldFile } from '../../../src/api/simulate/world-file.ts';
import { createReplayFolder, describe as describeWorld } from '../../../src/api/simulate.ts';
import type { Summary } from '../../../src/coordinator/report/summary.ts';
import { reportLines } from '../../../src/coordinator/report/summary-text.ts';

/** The terminal report of a simulated run whose summary has these fields. */
function reportWith(fields: Partial<Summary>): string {
  const parent = mkdtempSync(path.join(tmpdir(), 'heliotrope-summary-'));
  onTestFinished(() => rmSync(parent, { recursive: true, force: true }));
  const folder = path.join(parent, 'lab');
  const text = '{ run: { parameters: 1000, steps: 20, tokensPerStep: 10 }, islands: [{ name: lab, tokensPerS: 1 }] }';
  const world = parseWorld(text, 'lab.yaml') as WorldFile;
  const witness = createReplayFolder(folder, world, 'lab.yaml');
  witness.conclude(simulateWorld(describeWorld(world, 'lab.yaml'), { witness }));
  const summary = JSON.parse(readFileSync(path.join(folder, 'summary.json'), 'utf8')) as Summary;
  return reportLines({ ...summary, ...fields }, folder, false).join('\n');
}

it('explains an initial loss that differs from the one printed at step 0', () => {
  const withLoss = (before: number): string =>
    reportWith({ validationLoss: { before, after: 0.4268, onIslands: { before: 6.3707, after: 0.4268 } } });
  expect(withLoss(6.6863)).toContain('training had measured 6.3707 at step 0');
  expect(withLoss(6.3707)).not.toContain('had measured');
});

it.each([
  [
    281e6,
    '30.0 MB per island on average, after an initial download of 281 MB; per-step data-parallel in float32: 430 MB (14× more)',
  ],
  [undefined, '311 MB per island on average, including the initial download;'],
])('tells an initial download of %s bytes from the traffic of training', (initial, expected) => {
  const traffic = { islands: 2, bytesPerIsland: 311e6, bytesPerIslandDataParallel: 430e6 };
  expect(reportWith({ ...traffic, bytesPerIslandInitial: initial as number })).toContain(expected);
});

it.each([
  [2, '· 40 steps ·', '400 tokens in 40 steps'],
  [1, '· 20 steps ·', '200 tokens in 20 steps'],
])('counts the steps of %d islands together', (islands, headline, total) => {
  const merged = { steps: 20 * islands, tokens: 200 * islands, epochs: null, unit: 'tokens', islands: [] };
  const report = reportWith({
    islands,
    steps: 20,
    work: { ...merged, plannedSteps: merged.steps, coverage: null } as never,
  });
  expect(report).toContain(headline);
  expect(report).toContain(total);
});
