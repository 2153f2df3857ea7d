import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { simulateWorld } from '../../../src/api/simulate/simulation.ts';
import { parseWorld, type WorldFile } from '../../../src/api/simulate/world-file.ts';
import { describe } from '../../../src/api/simulate.ts';
import { worldLines } from '../../../src/coordinator/report/simulation-text.ts';

const reportOf = (thinMbitPerS: number): string =>
  reportOn(`run: { parameters: 135e6, tokensPerStep: 8192, steps: 80, outer: { innerSteps: 40 } }
islands:
  - { name: fast, count: 4, tokensPerS: 4000, uplinkMbitPerS: 1000 }
  - { name: thin, tokensPerS: 4000, uplinkMbitPerS: ${thinMbitPerS} }`);

function reportOn(source: string): string {
  const world = parseWorld(source, 'world.yaml') as WorldFile;
  return worldLines(world, simulateWorld(describe(world, 'world.yaml'))).join('\n');
}

it('names the island that delayed the start, if the wait was long', () => {
  expect(reportOf(1)).toMatch(/start +all waited 71 min \d+ s for thin, until it had downloaded the model \(540 MB\)/);
  expect(reportOf(1_000)).not.toContain('all waited');
});

it("breaks down an island's idle time, and reports its small cost", () => {
  const report = reportOn(`run: { parameters: 1e7, tokensPerStep: 8192, steps: 80, outer: { innerSteps: 40 } }
islands:
  - { name: fast, tokensPerS: 8000, uplinkMbitPerS: 10, dollarsPerHour: 0.5 }
  - { name: slow, tokensPerS: 4000, uplinkMbitPerS: 10 }`);
  expect(report).toMatch(/ fast\n +time +\d+ % training, \d+ % waiting for others, [\d.]+ % exchanging\n/);
  expect(report).toMatch(/ slow\n +time +\d+ % training, [\d.]+ % exchanging\n/);
  expect(report).toMatch(/cost +\$0\.0\d\d\n/);
});

it('reports the absence of solar power', () => {
  expect(reportOn(readFileSync('examples/worlds/one-home.yaml', 'utf8'))).toMatch(/\d+ % training, \d+ % without sun/);
});
