import { spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { runWithRace } from '../../bench/common/replaced.ts';
import type { BenchOptions } from '../../bench/common/sections.ts';
import { sections } from '../../bench/quality/plan.ts';
import { Results } from '../../bench/quality/pool.ts';
import { figuresOf, readPage, writeReport } from '../../bench/quality/report.ts';

const BENCH = path.resolve(import.meta.dirname, '../../bench');
const COUNTS = { parameters: 1, bytesPerIsland: 1, tokensPerIsland: 1, merges: 1, goodput: 1, virtualS: 1, wallS: 1 };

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

it('runs the race for a section that it has replaced', () => {
  // The invalid count stops the race before it measures anything.
  const args = [path.join(BENCH, 'main.ts'), 'scaling', '--only', 'wall-time', '--repeats', '0'];
  const { stderr } = spawnSync(process.execPath, args, { encoding: 'utf8' });
  expect(stderr).toContain('scaling.wall-time.2 is replaced by race.speedup-lora.');
  expect(stderr).toMatch(/npm run bench race -- --only speedup-lora\n--repeats takes a count/);
});

it("writes the figures of a benchmark's own and its replaced sections to one file", async () => {
  const json = path.join(temporaryFolder(), 'figures.json');
  const named = (bench: string) => async (options: BenchOptions) => {
    writeFileSync(json, JSON.stringify({ bench, figures: options.only.map((part) => `${bench}.${part}`) }));
    return true;
  };
  const options = { short: true, json, data: undefined, only: ['torchft', 'merge'] };
  expect(await runWithRace('torch', named('torch'), named('race'), options)).toBe(true);
  expect(JSON.parse(readFileSync(json, 'utf8'))).toEqual({ bench: 'torch', figures: ['torch.merge', 'race.torchft'] });
});

it.each([
  ['slow-link', 'quality.thin-link.all-int4'],
  ['codecs', 'quality.codecs.f32'],
])('the quality section %s keeps its figure ids', (id, figureId) => {
  const section = sections(false).find((each) => each.id === id)!;
  const results = new Results(path.join(temporaryFolder(), 'results.jsonl'));
  results.keep({ ...section.rows[0]!.trial, seed: 1 }, { validation: 3, test: 3, ...COUNTS });
  expect(figuresOf([section], results, new Map())[0]!.id).toBe(figureId);
});

it('a quality run without new results leaves the existing report unchanged', () => {
  const folder = temporaryFolder();
  const reportOf = (results: Results): string => {
    writeReport(folder, sections(false), results, readPage(folder));
    return readFileSync(path.join(folder, 'quality.md'), 'utf8');
  };
  const measured = new Results(path.join(folder, 'measured.jsonl'));
  for (const { rows, seeds } of sections(false).filter(({ id }) => id.startsWith('default-'))) {
    for (const [i, { trial }] of rows.entries()) {
      for (const seed of seeds) measured.keep({ ...trial, seed }, { validation: 3, test: 3 + i / 7 + seed, ...COUNTS });
    }
  }
  const existing = reportOf(measured);
  expect(existing).toMatch(/^\| 4 islands \|.*^- \*4 islands\* vs\./ms);
  expect(reportOf(new Results(path.join(folder, 'none.jsonl')))).toBe(existing);
});
