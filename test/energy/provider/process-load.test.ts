import { setImmediate as settled } from 'node:timers/promises';
import { expect, it } from 'vitest';
import { thisDesktop } from '../../../src/energy/provider/inputs/desktop-idle.ts';
import { IdleWatch } from '../../../src/energy/provider/inputs/idle.ts';
import { processTimes } from '../../../src/energy/provider/inputs/process-load.ts';

it("lists this process with the system's own program", async () => {
  const own = (await processTimes(thisDesktop))!.get(process.pid)!;
  const { user, system } = process.cpuUsage();
  expect(own.parentPid).toBe(process.ppid);
  expect(own.cpuS).toBeLessThanOrEqual((user + system) / 1e6 + 1);
});

it.each([
  ['darwin', (cpuS: number) => `${Math.floor(cpuS / 60)}:${(cpuS % 60).toFixed(2).padStart(5, '0')}`],
  ['win32', (cpuS: number) => `${1_000 * cpuS}ms\r`],
] as const)('on %s, a game counts as use without keyboard input, but the island does not', async (platform, time) => {
  let [nowMs, gameS, islandS] = [1_000_000, 50, 0];
  // The kernel, the island, its launcher and Python, and a game.
  const run = async () =>
    [
      [0, 0, islandS],
      [7, 1, islandS],
      [9, 8, islandS],
      [8, 7, 0],
      [500, 1, gameS],
    ]
      .map(([pid, parentPid, cpuS]) => `  ${pid} ${parentPid}   ${time(cpuS!)}\n`)
      .join('');
  const watch = new IdleWatch({
    terminals: [],
    proc: undefined,
    processTimes: () => processTimes({ platform, run }),
    desktopIdleMs: async () => nowMs - 1,
    nowMs: () => nowMs,
    ownPid: 7,
  });
  const after20S = async (gameCores: number): Promise<number | undefined> => {
    [nowMs, gameS, islandS] = [nowMs + 20_000, gameS + 20 * gameCores, islandS + 80];
    watch.idleSinceMs();
    await settled();
    return watch.idleSinceMs();
  };
  expect([await after20S(0), await after20S(0.25)]).toEqual([1, 1]);
  expect([await after20S(0.75), await after20S(0)]).toEqual([1_060_000, 1_060_000]);
});
