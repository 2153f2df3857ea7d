/** Output formats: loginctl(1), busctl(1), gdbus(1), org.freedesktop.login1(5), and macOS's ioreg. */
import { expect, it } from 'vitest';
import { desktopIdleMs } from '../../src/provider/inputs/desktop-idle.ts';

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
