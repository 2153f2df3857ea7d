import { spawnSync } from 'node:child_process';
import { copyFileSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { sections } from '../../bench/quality/plan.ts';
import { Results } from '../../bench/quality/pool.ts';
import { figuresOf, readPage, writeReport } from '../../bench/quality/report.ts';

const BENCH = path.resolve(import.meta.dirname, '../../bench');

function temporaryFolder(): string {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-bench-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  return folder;
}

it('accepts the earlier names of a benchmark and its sections', () => {
  // The unknown section stops the benchmark before it measures anything.
  const args = ['planet', '--only', 'right', '--only', 'one-thin', '--only', 'moon'];
  const { status, stderr } = spawnSync(process.execPath, [path.join(BENCH, 'main.ts'), ...args], { encoding: 'utf8' });
  expect(stderr).toMatch(/Unknown section moon: --only takes .*simulator-accuracy, one-slow-link/);
  expect(status).toBe(1);
});

it.each([
  ['ablations', 'quality.levers.data-parallel-4'],
  ['slow-link', 'quality.thin-link.all-int4'],
  ['codecs', 'quality.codecs.f32'],
])('the quality section %s keeps its figure ids', (id, figureId) => {
  const section = sections(false).find((each) => each.id === id)!;
  const results = new Results(path.join(temporaryFolder(), 'results.jsonl'));
  const counts = { parameters: 1, bytesPerIsland: 1, tokensPerIsland: 1, merges: 1, goodput: 1, virtualS: 1, wallS: 1 };
  results.keep({ ...section.rows[0]!.trial, seed: 1 }, { validation: 3, test: 3, ...counts });
  expect(figuresOf([section], results, new Map())[0]!.id).toBe(figureId);
});

it('a quality run without new results leaves the published report unchanged', () => {
  const folder = temporaryFolder();
  const [published, copy] = [path.join(BENCH, 'results/quality.md'), path.join(folder, 'quality.md')];
  copyFileSync(published, copy);
  writeReport(folder, sections(false), new Results(path.join(folder, 'results.jsonl')), readPage(folder));
  expect(readFileSync(copy, 'utf8')).toBe(readFileSync(published, 'utf8'));
});
