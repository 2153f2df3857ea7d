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
    counters.tellOwner({ ...counters.report(1), tokensPerS: 5 });
    return lines;
  };
  expect(linesOf(false)).toEqual([expect.stringContaining('loss')]);
  expect(linesOf(true)).toEqual([]);
});
