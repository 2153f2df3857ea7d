import { expect, it, onTestFinished, vi } from 'vitest';
import { overviewLines } from '../../../src/cli/provide/overview-text.ts';

const totals = { energyWh: { pv: 0, battery: 0, grid: 0 }, gridCost: {}, updates: 44, earnedMicro: 0 };
const overview = { activity: {}, flow: null, device: null, joined: null, today: totals, month: totals, warnings: [] };

it.each([
  [20, []],
  [295, ['Credits:    last read from the market 4 min 55 s ago']],
])('says when credits that are %d s old were read, unless they are current', (ageS, expected) => {
  vi.useFakeTimers({ toFake: ['Date'] });
  onTestFinished(() => void vi.useRealTimers());
  const lines = overviewLines({ ...overview, account: { atMs: Date.now() - 1000 * ageS } });
  expect(lines.filter((line) => line.startsWith('Credits'))).toEqual(expected);
});
