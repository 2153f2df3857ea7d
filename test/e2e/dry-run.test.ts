import { existsSync, readdirSync } from 'node:fs';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import { type Plan, plannedSteps } from '../../src/api/launch/estimate/dry-run.ts';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { ENDLESS_STEPS } from '../../src/exchange/protocol/run-file/endless.ts';
import { IS_SOAK } from '../soak.ts';
import { LEARNING, run, runWarm, scratch, tinyRun } from './command.ts';

describe('train --dry-run', () => {
  it('counts merge and validation time toward stop.minutes', () => {
    const timeOf = (steps: number): number => 0.1 * steps + 0.5 * Math.ceil(steps / 5);
    expect(plannedSteps({ steps: ENDLESS_STEPS, minutes: 2 }, 512, timeOf)).toBe(600);
    expect(plannedSteps({ steps: ENDLESS_STEPS }, 512, timeOf)).toBe(18_000);
    expect(plannedSteps({ steps: ENDLESS_STEPS, minutes: 0.001 }, 512, timeOf)).toBe(1);
  });

  it.each([
    [{ steps: 100_000, minutes: 2 }, 120],
    [{ steps: 100, minutes: 2 }, 100],
    [{ steps: 100_000 }, 100_000],
    [{ steps: 100, tokens: 5_121 }, 11],
    [{ steps: ENDLESS_STEPS, tokens: 1e9, minutes: 2 }, 120],
    [{ steps: ENDLESS_STEPS, tokens: 5_120_000 }, 10_000],
  ])('plans for the stop condition that is reached first: %o', (stop, steps) => {
    expect(plannedSteps(stop, 512, (taken) => taken)).toBe(steps);
  });

  it('estimates a scheduled run whose strategy diverges in the trial, and warns of it', async () => {
    const folder = scratch();
    const file = tinyRun(folder, 'unstable', {
      outer: { strategy: 'dilocox' },
      stop: { steps: 100, tokens: 10_000 },
      energy: { plan: { deadline: '2099-01-01T00:00:00Z' } },
    });
    const { status, stdout, stderr } = await runWarm(['train', file, '--dry-run'], folder);
    expect(status, stderr).toBe(0);
    expect(stdout).toMatch(/warning: .*may train badly or diverge/);
    expect(stdout).toMatch(/one fixed shard per island\n +outer settings +dilocox: \w+ with learning rate [\d.]+ and/);
    // The dry run removed its temporary folder and created no run.
    expect(readdirSync(path.join(folder, 'home')).filter((name) => name.startsWith('rehearsal'))).toEqual([]);
    expect(existsSync(path.join(folder, 'runs/unstable'))).toBe(false);
  });

  it('estimates a run whose masks, noise and sampling need more islands than the trial has', async () => {
    const folder = scratch();
    const file = tinyRun(folder, 'masked', {
      islands: 4,
      outer: { secureAggregation: {}, differentialPrivacy: { epsilon: 8 }, sampling: { sites: 3 } },
    });
    const { status, stdout, stderr } = await runWarm(['train', file, '--dry-run', '--json'], folder);
    expect(status, stderr).toBe(0);
    expect((JSON.parse(stdout) as Plan).warnings.join('\n')).toMatch(/leaves out the time for masks.*\n.*every round/);
    expect((JSON.parse(stdout) as Plan).defaults).toContainEqual({
      key: 'outer.differentialPrivacy.noiseMultiplier',
      value: expect.any(Number),
      reason: expect.stringContaining('ε lasts for all merges'),
    });
  });

  // A measurement of peak memory, which only the soak runs.
  it.runIf(IS_SOAK).each([
    [
      'a model whose memory is dominated by logits',
      { model: { architecture: 'gpt2', layers: 1, width: 64, heads: 1 }, batch: 16 },
      4096,
    ],
    ['a model whose exchange needs most', { model: { layers: 2, width: 384, heads: 4 }, batch: 1 }, 4096],
  ])('[soak] estimates island memory within 10 %: %s', async (_, more, vocabularySize) => {
    const folder = scratch();
    const file = tinyRun(folder, 'memory', {
      ...LEARNING,
      ...more,
      evaluation: { tokens: 2048 },
      tokenizer: { vocabularySize },
      context: 128,
      islands: 2,
      outer: { innerSteps: 2 },
      stop: { steps: 6 },
    });
    // V8 sizes its young generation by timing, which changes a coordinator's peak by over 100 MB between equal runs.
    const heap = { NODE_OPTIONS: '--max-semi-space-size=2' };
    const told = JSON.parse((await run(['train', file, '--dry-run', '--json'], folder, heap)).stdout) as Plan;
    // The estimate is what a run needs. With RAM to spare, it would also keep its exchange state in memory.
    const trained = await run(['train', file, '--json'], folder, { ...heap, HELIOTROPE_SPILL_MB: '16' });
    expect(trained.stdout).toContain('finished');
    const had = JSON.parse(trained.stdout) as Summary;
    const most = Math.max(...had.islandDetails.map(({ peakMemoryBytes }) => peakMemoryBytes));
    expect(told.memoryPerIslandBytes / most).toBeGreaterThan(0.9);
    expect(told.memoryPerIslandBytes / most).toBeLessThan(1.1);
    // The peak memory of a small coordinator depends on garbage collection timing, hence the wider bounds.
    expect(told.coordinatorMemoryBytes / had.coordinatorMemoryBytes!).toBeGreaterThan(0.7);
    expect(told.coordinatorMemoryBytes / had.coordinatorMemoryBytes!).toBeLessThan(1.4);
  });
});
