import { expect, it } from 'vitest';
import type { IslandPlatform } from '../../src/island/core/platform.ts';
import { Counters } from '../../src/island/core/session/counters.ts';

it('logs a loss when it trains, but not when it answers a query after a long wait', () => {
  const linesOf = (isAnswering: boolean): readonly string[] => {
    const lines: string[] = [];
    const platform: Partial<IslandPlatform> = {
      nowMs: () => 120_000,
      cpuS: () => 0,
      peakMemoryBytes: () => 0,
      say: (line) => void lines.push(line),
    };
    const counters = Object.assign(new Counters(platform as IslandPlatform), { isAnswering });
    counters.stepped(1, { tokens: 5, loss: 2.5, gradNorm: 1, skipped: false });
    counters.tellOwner({ ...counters.report(1), tokensPerS: 5 });
    return lines;
  };
  expect(linesOf(false)).toEqual([expect.stringContaining('loss 2.5000')]);
  expect(linesOf(true)).toEqual([]);
});
