import { spawn } from 'node:child_process';
import { mkdirSync, mkdtempSync, readFileSync, utimesSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { IdleWatch, noteWakeUp, systemSources } from '../../../src/energy/provider/inputs/idle.ts';

const scratch = (): string => mkdtempSync(path.join(tmpdir(), 'heliotrope-idle-'));
const NOTHING = { terminals: [], proc: undefined, desktopIdleMs: undefined, nowMs: Date.now, ownPid: process.pid };

it('the idle time is unknown without any source', () => {
  expect(new IdleWatch(NOTHING).idleSinceMs()).toBeUndefined();
});

it('terminal input counts as use, but other files in the folder do not', () => {
  const folder = scratch();
  const touch = (name: string, ms: number): void => {
    writeFileSync(path.join(folder, name), '');
    utimesSync(path.join(folder, name), ms / 1000, ms / 1000);
  };
  touch('0', 5_000_000);
  touch('tty2', 7_000_000);
  touch('ptmx', 9_000_000);
  const watch = new IdleWatch({ ...NOTHING, terminals: [folder, path.join(folder, 'none')], nowMs: () => 20_000_000 });
  expect(watch.idleSinceMs()).toBe(7_000_000);
  touch('0', 19_999_000);
  expect(watch.idleSinceMs()).toBe(19_999_000);
  // A clock that was set back does not put the last use in the future.
  touch('0', 30_000_000);
  expect(watch.idleSinceMs()).toBe(20_000_000);
});

it('maintenance after a wake-up does not count as use, unless the load lasts for a quarter of an hour', () => {
  const [proc, site] = [scratch(), scratch()];
  mkdirSync(path.join(proc, '7'));
  writeFileSync(path.join(proc, '7', 'stat'), '7 (a) S 1 1 1 0 -1 0 0 0 0 0 0 0 0 0 20 0 1 0\n');
  const wokeMs = 1e9;
  noteWakeUp(site, wokeMs);
  let nowMs = wokeMs;
  const watch = new IdleWatch({
    ...systemSources(site),
    ...NOTHING,
    processTimes: undefined,
    proc,
    ownPid: 7,
    nowMs: () => nowMs,
  });
  const uses = Array.from({ length: 17 }, (_, minute) => {
    nowMs = wokeMs + 60_000 * minute;
    // Two busy cores.
    writeFileSync(path.join(proc, 'stat'), `cpu  ${12_000 * minute} 0 0 100 0 0 0\n`);
    return watch.idleSinceMs();
  });
  expect(uses.slice(14)).toEqual([0, wokeMs + 15 * 60_000, wokeMs + 16 * 60_000]);
});

it('CPU load from other programs counts as use, but the island’s own does not', () => {
  const proc = scratch();
  mkdirSync(path.join(proc, '7'));
  const write = (all: number, own: number, nice = 0): void => {
    writeFileSync(path.join(proc, 'stat'), `cpu  ${all} 0 0 100 0 0 0\n`);
    writeFileSync(path.join(proc, '7', 'stat'), `7 (a ) b) S 1 1 1 0 -1 0 0 0 0 0 ${own} 0 0 0 20 ${nice} 1 0\n`);
  };
  let nowMs = 1_000_000;
  const watch = new IdleWatch({ ...NOTHING, proc, ownPid: 7, nowMs: () => nowMs });
  write(1_000, 500);
  expect(watch.idleSinceMs()).toBeUndefined();
  nowMs += 2_000;
  write(1_000 + 180, 500 + 180);
  expect(watch.idleSinceMs()).toBe(0);
  nowMs += 2_000;
  write(1_180 + 180, 680 + 20);
  expect(watch.idleSinceMs()).toBe(nowMs);
  const used = nowMs;
  nowMs += 2_000;
  write(1_360 + 20, 700 + 20);
  expect(watch.idleSinceMs()).toBe(used);
});

it('the load of the island’s PyTorch process does not count as use, even when it ends', () => {
  const proc = scratch();
  let nowMs = 1_000_000;
  let pids = [8];
  const watch = new IdleWatch({ ...NOTHING, proc, ownPid: 7, childPids: () => pids, nowMs: () => nowMs });
  const sample = (all: number, child: number): number | undefined => {
    nowMs += 1_000;
    writeFileSync(path.join(proc, 'stat'), `cpu  ${all} 0 0 100 0 0 0\n`);
    for (const [pid, ticks] of Object.entries({ 7: 0, 8: child })) {
      mkdirSync(path.join(proc, pid), { recursive: true });
      writeFileSync(path.join(proc, pid, 'stat'), `${pid} (a) S 1 1 1 0 -1 0 0 0 0 0 ${ticks} 0 0 0 20 0 1 0\n`);
    }
    return watch.idleSinceMs();
  };
  sample(1_000, 500);
  expect(sample(1_400, 900)).toBe(0);
  const used = sample(1_900, 1_300);
  expect(used).toBe(nowMs);
  pids = [];
  expect(sample(2_300, 1_700)).toBe(used);
});

it.runIf(process.platform === 'linux')('reads the CPU times of this machine', () => {
  let nowMs = 0;
  const watch = new IdleWatch({ ...NOTHING, proc: '/proc', nowMs: () => nowMs });
  expect(watch.idleSinceMs()).toBeUndefined();
  // Spread over a day, the load between two samples is negligible.
  nowMs += 86_400_000;
  expect(watch.idleSinceMs()).toBe(0);
});

it.runIf(process.platform === 'linux')('counts a real busy process as use, unless it trains for us', async () => {
  const busy = spawn(process.execPath, ['-e', 'for (;;);']);
  onTestFinished(() => void busy.kill('SIGKILL'));
  // A machine that runs only this process and the busy one, so that other tests add no load.
  const proc = scratch();
  const sample = (): number => {
    const [own, child] = [process.pid, busy.pid].map((pid) => {
      // Other programs count at the normal priority only.
      const fields = readFileSync(`/proc/${pid}/stat`, 'utf8').split(' ').with(18, '0');
      mkdirSync(path.join(proc, String(pid)), { recursive: true });
      writeFileSync(path.join(proc, String(pid), 'stat'), fields.join(' '));
      return fields.slice(13, 17).reduce((sum, ticks) => sum + Number(ticks), 0);
    });
    writeFileSync(
      path.join(proc, 'stat'),
      `cpu  ${own! + child!} 0 0 0
`,
    );
    return child!;
  };
  let nowMs = 1_000;
  const watches = [[], [busy.pid!]].map(
    (pids) => new IdleWatch({ ...NOTHING, proc, nowMs: () => nowMs, childPids: () => pids }),
  );
  const before = sample();
  for (const watch of watches) watch.idleSinceMs();
  // Sixty ticks within one second of the injected clock are 0.6 cores.
  await expect.poll(sample, { timeout: 100_000 }).toBeGreaterThan(before + 60);
  nowMs += 1_000;
  expect(watches.map((watch) => watch.idleSinceMs())).toEqual([2_000, 0]);
});

it('uses the desktop’s idle time, and assumes use until the first response', async () => {
  const watch = new IdleWatch({ ...NOTHING, desktopIdleMs: async () => 60_000, nowMs: () => 1_000_000 });
  expect(watch.idleSinceMs()).toBe(1_000_000);
  await watch.ready();
  expect(watch.idleSinceMs()).toBe(940_000);
});

it('assumes use while the desktop does not respond, and logs that once', async () => {
  const said: string[] = [];
  let nowMs = 1_000_000;
  let answer = (): Promise<number> => Promise.reject(new Error('no display'));
  const watch = new IdleWatch({ ...NOTHING, desktopIdleMs: () => answer(), nowMs: () => nowMs }, (sentence) =>
    said.push(sentence),
  );
  for (let i = 0; i < 3; i++) {
    nowMs += 600_000;
    await watch.ready();
    expect([watch.idleSinceMs(), watch.problem]).toEqual([nowMs, 'no display']);
  }
  expect(said).toEqual([expect.stringContaining('counts as in use: no display')]);
  answer = async () => 900_000;
  nowMs += 5_000;
  await watch.ready();
  expect([watch.idleSinceMs(), said[1]]).toEqual([nowMs - 900_000, 'idle detection works again']);
});
