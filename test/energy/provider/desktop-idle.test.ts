/** Output formats: loginctl(1), busctl(1), gdbus(1), org.freedesktop.login1(5), and macOS's ioreg. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it } from 'vitest';
import { desktopIdleMs } from '../../../src/energy/provider/inputs/desktop-idle.ts';
import { answerIdleRequest, relayedIdleMs } from '../../../src/energy/provider/inputs/idle-relay.ts';

const NOW = 1_800_000_000_000;
const WAYLAND = { XDG_SESSION_TYPE: 'wayland', WAYLAND_DISPLAY: 'wayland-0', DISPLAY: ':0' };
const NO_DESKTOP = Number.POSITIVE_INFINITY;
type Texts = Readonly<Record<string, string>>;

/** @param outputs by the start of the command line; other commands fail */
const idleMs = (outputs: Texts, env: Texts = {}, platform: NodeJS.Platform = 'linux'): Promise<number> =>
  desktopIdleMs({
    platform,
    env,
    uid: 1000,
    nowMs: () => NOW,
    run: async (command, args) =>
      Object.entries(outputs).find(([start]) => [command, ...args].join(' ').startsWith(start))?.[1],
  });

function logind(...sessions: readonly Texts[]): Texts {
  const usual = { User: '1000', Type: 'wayland', Class: 'user', State: 'active' };
  const hints = { IdleHint: 'no', IdleSinceHint: '0', LockedHint: 'no' };
  const block = (session: Texts): string =>
    Object.entries({ ...usual, ...hints, ...session })
      .map(([key, value]) => `${key}=${value}\n`)
      .join('');
  return {
    'loginctl list-sessions': sessions.map((_, i) => `      c${i} 1000 owner seat0 tty2\n`).join(''),
    [`loginctl show-session ${sessions.map((_, i) => `c${i}`).join(' ')} -p`]: sessions.map(block).join('\n'),
  };
}
const MUTTER = { 'busctl --user call org.gnome.Mutter.IdleMonitor /org/gnome/Mutter/IdleMonitor/Core': 't 42000\n' };
const MUFFIN = { 'gdbus call --session -d org.cinnamon.Muffin.IdleMonitor': '(uint64 7000,)\n' };
const minuteAgo = String((NOW - 60_000) * 1_000);

it.each<[string, Texts, Texts, number]>([
  ['GNOME on Wayland, where xprintidle sees only X11 programs', { ...MUTTER, xprintidle: '999000\n' }, WAYLAND, 42_000],
  ['GNOME, from a service without its variables', { ...logind({}), ...MUTTER }, {}, 42_000],
  ['Cinnamon without systemd', MUFFIN, WAYLAND, 7_000],
  ['X11', { ...logind({ Type: 'x11' }), xprintidle: '1500\n' }, { DISPLAY: ':0' }, 1_500],
  ['an idle hint', logind({ IdleHint: 'yes', IdleSinceHint: minuteAgo }), WAYLAND, 60_000],
  ['an idle hint that was cleared', logind({ IdleSinceHint: minuteAgo }), WAYLAND, 0],
  ['a locked screen', logind({ LockedHint: 'yes' }), WAYLAND, NO_DESKTOP],
  [
    'another user at the screen',
    { ...logind({ State: 'online' }, { User: '1001', IdleSinceHint: minuteAgo }), ...MUTTER },
    WAYLAND,
    0,
  ],
  ['the login screen', logind({ User: '120', Class: 'greeter' }), WAYLAND, NO_DESKTOP],
  ['a server with an SSH session', logind({ Type: 'tty' }), { DISPLAY: 'localhost:10.0' }, NO_DESKTOP],
  ['a container', {}, {}, NO_DESKTOP],
])('Linux: %s', async (_, outputs, env, expected) => {
  expect(await idleMs(outputs, env)).toBe(expected);
});

it.each<[string, Texts, Texts, RegExp]>([
  ['Wayland where nothing answers', {}, WAYLAND, /Wayland desktop reports no idle time/],
  ['Wayland where only xprintidle answers', { xprintidle: '999000\n' }, WAYLAND, /Wayland/],
  ['a desktop that never sets the hint', logind({}), {}, /swayidle idlehint/],
  ['X11 without xprintidle', {}, { DISPLAY: ':0' }, /Install xprintidle/],
])('Linux cannot tell: %s', async (_, outputs, env, message) => {
  await expect(idleMs(outputs, env)).rejects.toThrow(message);
});

it('macOS reports nanoseconds', async () => {
  expect(await idleMs({ ioreg: '    | |   "HIDIdleTime" = 2500000000\n' }, {}, 'darwin')).toBe(2_500);
  await expect(idleMs({ ioreg: '+-o Root\n' }, {}, 'darwin')).rejects.toThrow(/HIDIdleTime/);
});

it('Windows: a wrapped tick count is input now, and a failed call is no idle time', async () => {
  expect(await idleMs({ powershell: '31000\r\n' }, {}, 'win32')).toBe(31_000);
  expect(await idleMs({ powershell: `${2 ** 32 - 16}\r\n` }, {}, 'win32')).toBe(0);
  await expect(idleMs({ powershell: '-1\r\n' }, {}, 'win32')).rejects.toThrow(/own login session/);
});

it('X11: a service that started at boot takes the display from the service manager', async () => {
  const outputs = {
    ...logind({ Type: 'x11' }),
    'systemctl --user show-environment': 'HOME=/home/a\nDISPLAY=:1\nXAUTHORITY=/run/user/1000/gdm/Xauthority\n',
    'env DISPLAY=:1 XAUTHORITY=/run/user/1000/gdm/Xauthority xprintidle': '5000\n',
  };
  expect(await idleMs(outputs, { INVOCATION_ID: '1' })).toBe(5_000);
});

it('Windows: a service that started at boot asks the user’s session, or else goes by the lock screen', async () => {
  const folder = mkdtempSync(path.join(tmpdir(), 'idle-relay-'));
  const ask = (screen: string, laterMs = 0): Promise<number> =>
    desktopIdleMs({
      platform: 'win32',
      env: {},
      uid: undefined,
      nowMs: Date.now,
      run: async () => `${screen}\r\n`,
      relayedIdleMs: () => relayedIdleMs(folder, Date.now() + laterMs),
    });
  // Nothing is measured until the island asks.
  await answerIdleRequest(folder, async () => 1);
  expect(await ask('locked')).toBe(NO_DESKTOP);
  await expect(ask('unlocked')).rejects.toThrow(/own login session/);
  await answerIdleRequest(folder, async () => 7_000);
  expect([await ask('unlocked'), await ask('locked')]).toEqual([7_000, 7_000]);
  await expect(ask('unlocked', 60_000)).rejects.toThrow(/own login session/);
  rmSync(folder, { recursive: true });
});
