/**
 * No command is run here: a recorder answers in the formats of each system's documentation and of published output.
 * Nothing shows that a real machine suspends or wakes.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { logSleep } from '../../../src/energy/provider/overview/sleep-log.ts';
import { TotalsReader } from '../../../src/energy/provider/overview/totals.ts';
import { linuxPowerControl } from '../../../src/energy/provider/sleep/linux.ts';
import { macosPowerControl } from '../../../src/energy/provider/sleep/macos.ts';
import type { CommandResult, PowerControl, Run } from '../../../src/energy/provider/sleep/power-control.ts';
import { Sleeper, TICK_MS } from '../../../src/energy/provider/sleep/sleeper.ts';
import { islandWakeMs, marketWakeMs } from '../../../src/energy/provider/sleep/wake-time.ts';
import { watchSleep } from '../../../src/energy/provider/sleep/watch-sleep.ts';
import { windowsPowerControl } from '../../../src/energy/provider/sleep/windows.ts';
import { siteSchema } from '../../../src/energy/site/site-schema.ts';
import type { ExplainedStatus } from '../../../src/exchange/protocol/status.ts';
import { inhibitorCommands } from '../../../src/util/platform/sleep-inhibitor.ts';

const [MINUTE, HOUR] = [60_000, 3_600_000];
const EVENING = Date.parse('2027-03-01T20:00:00Z');
const MORNING = Date.parse('2027-03-02T07:00:00Z');
const ALICE = { user: 'alice', isRoot: false };
const SITE = siteSchema.parse({ location: { latitudeDeg: 0, longitudeDeg: 0 } });

type Answer = string | CommandResult | ((command: string) => string);
type Answers = Readonly<Record<string, Answer>>;
const failed = (output: string): CommandResult => ({ isOk: false, output });
const powercfg = (ac: number, dc: number): string =>
  `Index der möglichen Einstellung: 002\r\nAktueller Index (Wechselstrom): 0x0000000${ac}\r\nAktueller Index (Gleichstrom): 0x0000000${dc}\r\n`;

/** The answers of a working machine, by a part of the command. The first match counts. */
const SYSTEMS = {
  linux() {
    let alarm = '';
    const answers: Answers = {
      'sudo -n -l': '/usr/sbin/rtcwake',
      wakealarm: () => `1000\n${alarm}`,
      '--seconds': (command) => {
        alarm = `${1000 + Number(command.split(' ').at(-1))}\n`;
        return 'rtcwake: wakeup using /dev/rtc0 at Tue Mar  2 07:00:00 2027\n';
      },
      CanSuspend: 's "yes"\n',
      BlockInhibited: 's "handle-power-key:handle-suspend-key"\n',
    };
    return { answers, suspends: 'systemctl', open: (run: Run) => linuxPowerControl(run, ALICE) };
  },
  macos() {
    const answers: Answers = {
      'date -r': '03/02/27 08:00:00\n',
      '-g sched': "Scheduled power events:\n [0]  wake at 03/02/2027 08:00:00 by 'heliotrope'\n",
      '-g assertions': 'Assertion status system-wide:\n   PreventUserIdleDisplaySleep    0\n   ExternalMedia  1\n',
    };
    return { answers, suspends: '-n /usr/bin/pmset sleepnow', open: (run: Run) => macosPowerControl(run, ALICE) };
  },
  windows() {
    const answers: Answers = {
      '[P]::AcLine': '1 1\r\n',
      powercfg: powercfg(1, 0),
      '[P]::ExecutionState': '0\r\n',
      '[P]::Sleep': 'woke\r\n',
    };
    return { answers, suspends: '[P]::Sleep', open: (run: Run): PowerControl => windowsPowerControl(run) };
  },
};

/** A machine in virtual time, which waits from the evening until the morning. */
function machineOf(system: keyof typeof SYSTEMS, changed: Answers = {}) {
  const { answers, suspends, open } = SYSTEMS[system]();
  const state = {
    nowMs: EVENING,
    usedMs: 0 as number | undefined,
    idleProblem: undefined as string | undefined,
    wakeAtMs: MORNING as number | undefined,
    hasConsent: true,
    isHeld: false,
    isDismissed: false,
    problem: undefined as string | undefined,
    commands: [] as string[],
    slept: [] as number[][],
    onCommand: (_: string): void => {},
  };
  const run: Run = async (words) => {
    const command = words.join(' ');
    state.commands.push(command);
    state.onCommand(command);
    const all = [...Object.entries(changed), ...Object.entries(answers)];
    const answer = all.find(([part]) => command.includes(part))?.[1] ?? '';
    if (typeof answer === 'object') return answer;
    return { isOk: true, output: typeof answer === 'string' ? answer : answer(command) };
  };
  const sleeper = new Sleeper({
    control: open(run),
    nowMs: () => state.nowMs,
    hasConsent: () => state.hasConsent,
    wakeAtMs: () => state.wakeAtMs,
    isDismissed: () => state.isDismissed,
    watchIdle: () => ({ idleSinceMs: () => state.usedMs, problem: state.idleProblem }),
    keepAwake() {
      state.isHeld = true;
      return () => void Object.assign(state, { isHeld: false });
    },
    onSuspend: () => {},
    onSlept: (...span) => void state.slept.push(span),
    onProblem: (problem) => void Object.assign(state, { problem }),
  });
  /** @returns the minutes until the command to suspend, or undefined if there was none in that time */
  const wait = async (minutes: number): Promise<number | undefined> => {
    for (const fromMs = state.nowMs; state.nowMs < fromMs + minutes * MINUTE; state.nowMs += TICK_MS) {
      const known = state.commands.length;
      await sleeper.tick();
      if (state.commands.slice(known).some((command) => command.includes(suspends)))
        return Math.floor((state.nowMs - fromMs) / MINUTE);
    }
    return undefined;
  };
  return Object.assign(state, { wait, sleeper });
}

describe.each(['linux', 'macos', 'windows'] as const)('on %s', (system) => {
  it('sets a wake timer, suspends after 30 unused minutes, and logs the night', async () => {
    const machine = machineOf(system);
    expect([await machine.wait(60), machine.isHeld]).toEqual([30, false]);
    const expected = {
      linux:
        /sudo -n \/usr\/sbin\/rtcwake --mode no --seconds 37795\n.*wakealarm\nsystemctl --no-ask-password --check-inhibitors=yes suspend$/,
      macos:
        /date -r 1803970800 .*\nsudo -n \/usr\/bin\/pmset schedule wake 03\/02\/27 08:00:00 heliotrope\n.*sched\n.*sleepnow$/,
      // (1,803,970,800 + 11,644,473,600) s since 1601
      windows: /\[P\]::Sleep\(134484444000000000\)$/,
    };
    expect(machine.commands.join('\n')).toMatch(expected[system]);
    const fromMs = machine.nowMs;
    Object.assign(machine, { nowMs: MORNING + 9_000, wakeAtMs: undefined });
    expect(await machine.wait(60)).toBeUndefined();
    expect(machine).toMatchObject({ slept: [[fromMs, MORNING + 9_000]], isHeld: true, problem: undefined });
  });

  it.each([
    ['without consent', { hasConsent: false }],
    ['with work', { wakeAtMs: undefined }],
    ['shortly before its window', { wakeAtMs: EVENING + 33 * MINUTE }],
    ['while its use is unknown', { usedMs: undefined }],
    ['while idle detection fails', { idleProblem: 'no idle time' }],
    ['after recent use', { usedMs: EVENING + 31 * MINUTE }],
  ])('stays awake %s', async (_, change) => {
    const machine = Object.assign(machineOf(system), change);
    expect(await machine.wait(60)).toBeUndefined();
    if (!machine.hasConsent) expect(machine).toMatchObject({ commands: [], isHeld: false });
  });
});

it.each<[keyof typeof SYSTEMS, Answers, RegExp | undefined]>([
  ['linux', { 'sudo -n': failed('sudo: a password is required') }, /alice ALL=\(root\) NOPASSWD: \/usr\/sbin\/rtcwake/],
  ['linux', { CanSuspend: 's "challenge"' }, /polkit rule .*login1.suspend.* to alice/],
  ['linux', { CanSuspend: 's "na"' }, /cannot suspend/],
  ['linux', { wakealarm: failed('1000\ncat: No such file or directory') }, /has no wake alarm/],
  ['linux', { wakealarm: '1000\n' }, /does not show the wake timer/],
  ['linux', { wakealarm: '1000\n5000\n' }, /already set/],
  ['linux', { '-n /usr/sbin': failed('rtcwake: set rtc wake alarm failed: Invalid argument') }, /Invalid argument/],
  ['linux', { BlockInhibited: 's "shutdown:sleep"', CanSuspend: 's "challenge"' }, undefined],
  ['macos', { 'sudo -n': failed('sudo: a password is required') }, /NOPASSWD: \/usr\/bin\/pmset schedule/],
  ['macos', { '-g sched': " [0]  wake at 03/02/2027 08:00:00 by 'com.apple.alarm'" }, /does not show the wake timer/],
  ['macos', { '-g assertions': '   PreventUserIdleDisplaySleep    1\n' }, undefined],
  ['windows', { powercfg: powercfg(2, 1) }, /setacvalueindex SCHEME_CURRENT SUB_SLEEP RTCWAKE 1/],
  ['windows', { '[P]::AcLine': '1 0\r\n' }, /setdcvalueindex/],
  ['windows', { '[P]::AcLine': '0 1\r\n' }, /Modern Standby/],
  ['windows', { '[P]::ExecutionState': '2\r\n' }, undefined],
])('does not suspend %s that answers %j', async (system, answers, problem) => {
  const machine = machineOf(system, answers);
  expect(await machine.wait(40)).toBeUndefined();
  expect(machine.problem).toEqual(problem && expect.stringMatching(problem));
  // The system's own sleep settings apply again.
  expect(machine.isHeld).toBe(problem === undefined);
});

it.each([
  ['the owner returns', { usedMs: EVENING + 30 * MINUTE }],
  ['work arrives', { wakeAtMs: undefined }],
  ['consent ends', { hasConsent: false }],
])('removes the timer if %s while it is being set', async (_, change) => {
  const machine = machineOf('linux');
  machine.onCommand = (command) => void (command.includes('-n /usr/sbin/rtcwake') && Object.assign(machine, change));
  expect(await machine.wait(40)).toBeUndefined();
  expect(machine.commands.at(-1)).toBe('sudo -n /usr/sbin/rtcwake --mode disable');
});

it('takes an early wake-up for use, but not the load of a wake-up by its timer', async () => {
  const machine = machineOf('linux');
  await machine.wait(60);
  machine.nowMs += 2 * HOUR;
  expect(await machine.wait(60)).toBe(30);
  Object.assign(machine, { nowMs: MORNING, usedMs: MORNING + 4_000, wakeAtMs: MORNING + 15 * MINUTE });
  expect(await machine.wait(60)).toBe(2);
  Object.assign(machine, { nowMs: machine.wakeAtMs, usedMs: MORNING + 16 * MINUTE, wakeAtMs: MORNING + HOUR });
  expect(await machine.wait(60)).toBe(31);
});

it('sleeps again within two ticks of the answer that it is not needed', async () => {
  const machine = machineOf('linux');
  await machine.wait(60);
  // The network takes 20 s to return, and the server needs the machine for a moment.
  Object.assign(machine, { nowMs: MORNING, wakeAtMs: MORNING + 45 * MINUTE });
  expect(await machine.wait(1 / 3)).toBeUndefined();
  machine.wakeAtMs = undefined;
  expect(await machine.wait(1 / 6)).toBeUndefined();
  const answeredMs = machine.nowMs;
  Object.assign(machine, { wakeAtMs: MORNING + 5 * HOUR, isDismissed: true });
  await machine.wait(1);
  expect(machine.nowMs - answeredMs).toBe(TICK_MS);
  expect(machine.commands.at(-3)).toMatch(/rtcwake --mode no --seconds 17965$/);
});

it.each([
  ['powerd', 'PreventUserIdleSystemSleep named: "Powerd - Prevent sleep while display is on"', 30],
  ['backupd', 'PreventUserIdleSystemSleep named: "Time Machine"', undefined],
  ['Editor (Helper)', 'NoIdleSleepAssertion named: "Electron"', undefined],
])('a Mac whose display is on, and on which %s holds %s, sleeps after %s minutes', async (owner, held, minutes) => {
  const assertions = `   PreventUserIdleSystemSleep     1
Listed by owning process:
   pid 340(powerd): [0x00004c2500019cfb] 00:04:06 PreventUserIdleSystemSleep named: "Powerd - Prevent sleep while display is on"
   pid 512(${owner}): [0x00004d5200019da6] 00:00:04 ${held}
`;
  expect(await machineOf('macos', { '-g assertions': assertions }).wait(40)).toBe(minutes);
});

it('holds a dark wake of a Mac', () => {
  // caffeinate(8): -s prevents system sleep, and -i only idle sleep.
  expect(inhibitorCommands('darwin')[0]).toEqual(expect.arrayContaining(['-i', '-s']));
});

it.each<[keyof typeof SYSTEMS, Answers, RegExp]>([
  ['linux', {}, /did not suspend, or a device woke it/],
  ['linux', { systemctl: failed('Call to Suspend failed: Interactive authentication required.') }, /polkit/],
  ['windows', { '[P]::Sleep': 'no-timer\r\n' }, /cannot wake/],
])('reports that %s has not slept after %j, and logs nothing', async (system, answers, problem) => {
  const machine = machineOf(system, answers);
  await machine.wait(60);
  expect(await machine.wait(10)).toBeUndefined();
  expect(machine).toMatchObject({ problem: expect.stringMatching(problem), slept: [] });
});

it('wakes ten minutes before the next window, and polls inside one only if the owner allows it', () => {
  const offer = { windows: [{ fromS: MORNING / 1000, untilS: MORNING / 1000 + 8 * 3_600 }] };
  expect(marketWakeMs(offer, 'between-windows', EVENING)).toBe(MORNING - 10 * MINUTE);
  expect(marketWakeMs(offer, 'between-jobs', MORNING - 9 * MINUTE)).toBeUndefined();
  expect(marketWakeMs(undefined, 'between-windows', EVENING)).toBe(EVENING + 12 * HOUR);
  for (const open of [offer, { windows: [] }]) {
    expect(marketWakeMs(open, 'between-windows', MORNING + MINUTE)).toBeUndefined();
    expect(marketWakeMs(open, 'between-jobs', MORNING + MINUTE)).toBe(MORNING + 46 * MINUTE);
    const planned = (atMs: number | null) => marketWakeMs(open, 'between-jobs', MORNING, atMs);
    expect([MORNING + HOUR, MORNING + 99 * HOUR, null].map(planned)).toEqual([
      MORNING + HOUR,
      MORNING + 12 * HOUR,
      undefined,
    ]);
    expect(marketWakeMs(open, 'between-windows', MORNING, MORNING + HOUR)).toBeUndefined();
  }
  const paused = (reason: string, atS: number | null): ExplainedStatus => ({
    state: 'away',
    reason,
    next: { what: '', atS },
    fix: null,
  });
  expect(islandWakeMs(paused('no-sun', MORNING / 1000), false, EVENING)).toBe(MORNING - 10 * MINUTE);
  expect(islandWakeMs(paused('no-sun', MORNING / 1000), true, EVENING)).toBeUndefined();
  expect(islandWakeMs(paused('no-sun', null), false, EVENING)).toBeUndefined();
  expect(islandWakeMs(paused('owner-active', MORNING / 1000), false, EVENING)).toBeUndefined();
});

it("counts the time asleep and its energy in the site's totals", () => {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-sleep-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  logSleep(folder, SITE, EVENING - 2 * HOUR, EVENING - HOUR);
  logSleep(folder, SITE, EVENING, MORNING);
  const { today, month } = new TotalsReader(folder, 'UTC').read(MORNING);
  expect([today.sleep, month.sleep]).toEqual([
    { hours: 11, energyWh: 33, idleWh: 440 },
    { hours: 12, energyWh: 36, idleWh: 480 },
  ]);
});

it('is off by default, and in every test', () => {
  expect([SITE.machine.sleep, process.env.HELIOTROPE_SLEEP]).toEqual(['never', 'never']);
  expect(watchSleep({ site: () => SITE, folder: '', wakeAtMs: () => undefined, say: () => {} })).toBeUndefined();
});
