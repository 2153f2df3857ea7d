import { spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { runWithRace } from '../../bench/common/replaced.ts';
import type { BenchOptions } from '../../bench/common/sections.ts';
import { sections } from '../../bench/quality/plan.ts';
import { Results } from '../../bench/quality/pool.ts';
import { figuresOf } from '../../bench/quality/report.ts';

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
  [['sft'], /"sft" was removed.*220cc912.*\n.*npm run bench race -- --only readme/],
  [['quality', '--rule', 'median'], /"quality --rule" was removed.*\n.*npm run bench gap/],
])('says what became of the removed benchmark %j', (args, message) => {
  const { status, stderr } = spawnSync(process.execPath, [path.join(BENCH, 'main.ts'), ...args], { encoding: 'utf8' });
  expect(stderr).toMatch(message);
  expect(status).toBe(1);
});

it('quality compares islands with both baselines, over the seeds that both sides have', () => {
  const section = sections(false).find(({ id }) => id === 'default-400')!;
  const results = new Results(path.join(temporaryFolder(), 'results.jsonl'));
  const losses = { 'data-parallel, 4': [4], 'one-worker MuLoCo, 4': [2, 2], '4 islands': [5, 3] };
  for (const [name, bySeed] of Object.entries(losses)) {
    const { trial } = section.rows.find((row) => row.name === name)!;
    for (const [i, test] of bySeed.entries())
      results.keep({ ...trial, seed: i + 1 }, { validation: 9, test, ...COUNTS });
  }
  const figures = Object.fromEntries(figuresOf([section], results).map((figure) => [figure.id, figure]));
  expect(figures).toMatchObject({
    'quality.default-400.4-islands': { value: 4 },
    'quality.default-400.4-islands.gap': { value: 25, met: false },
    'quality.default-400.4-islands.second-gap': { value: 100, met: null },
  });
});
