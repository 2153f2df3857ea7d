import { execFile } from 'node:child_process';

/**
 * Time since the last keyboard or mouse input on the desktop. Wayland has no common interface for this: GNOME and
 * Cinnamon answer on D-Bus, and other desktops may set logind's idle and lock hints (org.freedesktop.login1(5)).
 */

export interface DesktopSystem {
  readonly platform: NodeJS.Platform;
  readonly env: Readonly<Record<string, string | undefined>>;
  readonly uid: number | undefined;
  nowMs(): number;
  /** Standard output; undefined when the program is missing, fails or times out. */
  run(command: string, args: readonly string[]): Promise<string | undefined>;
  /** The idle time that the user's session reports to session 0 on Windows (`idle-relay.ts`). */
  relayedIdleMs?(): number | undefined;
}

/**
 * @returns ms since the last input; Infinity if no desktop is in use, as on a server or with a locked screen
 * @throws Error with the reason and remedy, if a desktop may be in use but does not report its idle time
 */
export async function desktopIdleMs(system: DesktopSystem = thisDesktop): Promise<number> {
  switch (system.platform) {
    case 'linux':
      return linuxIdleMs(system);
    case 'darwin': {
      const output = await system.run('ioreg', ['-c', 'IOHIDSystem', '-d', '4']);
      const nanoseconds = wholeNumber(/"HIDIdleTime" = (\d+)/.exec(output ?? '')?.[1]);
      if (nanoseconds === undefined) throw new Error('`ioreg -c IOHIDSystem` shows no HIDIdleTime');
      return nanoseconds / 1e6;
    }
    case 'win32':
      return windowsIdleMs(system);
    default:
      throw new Error(`idle detection is not supported on ${system.platform}`);
  }
}

async function windowsIdleMs(system: DesktopSystem): Promise<number> {
  const output = (await system.run('powershell', ['-NoProfile', '-NonInteractive', '-Command', LAST_INPUT]))?.trim();
  const isSessionZero = output === 'locked' || output === 'unlocked';
  // The relay comes first, because the console also shows the sign-in screen during a Remote Desktop session.
  const ms = isSessionZero ? system.relayedIdleMs?.() : wholeNumber(output);
  if (ms === undefined && output === 'locked') return Number.POSITIVE_INFINITY;
  if (ms === undefined)
    throw new Error(
      'PowerShell could not read the last input. Run the island in your own login session, or install it with `heliotrope provide LINK --install`',
    );
  // Injected input can carry a tick count that is ahead of the clock; the unsigned difference then wraps.
  return ms > 2 ** 32 - 60_000 ? 0 : ms;
}

/**
 * GetLastInputInfo sees only the caller's session, and session 0 (boot tasks, SSH) never has input. There the script
 * prints whether LogonUI runs, which draws the lock and sign-in screens.
 */
const LAST_INPUT = `if([Diagnostics.Process]::GetCurrentProcess().SessionId -eq 0){if([Diagnostics.Process]::GetProcessesByName('LogonUI').Length){'locked'}else{'unlocked'};exit 0};Add-Type 'using System;using System.Runtime.InteropServices;public static class I{[StructLayout(LayoutKind.Sequential)]public struct L{public uint s;public uint t;}[DllImport("user32.dll")]static extern bool GetLastInputInfo(ref L l);public static long Ms(){var l=new L();l.s=(uint)Marshal.SizeOf(l);if(!GetLastInputInfo(ref l))return -1;return (uint)Environment.TickCount-l.t;}}';[I]::Ms()`;

const WAYLAND_PROBLEM =
  'the Wayland desktop reports no idle time. Lock the screen when you leave, or run `swayidle idlehint 60` in the session';
const X11_PROBLEM = 'the X11 desktop reports no idle time. Install xprintidle, and start the island with DISPLAY set';

async function linuxIdleMs(system: DesktopSystem): Promise<number> {
  const { env, uid } = system;
  const graphical = (await activeSessions(system)).filter(({ Type }) => Type === 'wayland' || Type === 'x11');
  const sessions = graphical.filter(({ Class }) => Class?.startsWith('user'));
  // A service retains the environment of a desktop after logout. The login screen is then the active session.
  if (sessions.length === 0 && graphical.length > 0) return Number.POSITIVE_INFINITY;
  const own = sessions.find(({ User }) => User === String(uid));
  const isWayland = own ? own.Type === 'wayland' : env.XDG_SESSION_TYPE === 'wayland' || !!env.WAYLAND_DISPLAY;
  // A display with a host name is forwarded over SSH, and is not this machine's.
  const isX11 = !isWayland && (own !== undefined || env.DISPLAY?.startsWith(':') === true);
  const hasOwnDesktop = own !== undefined || (sessions.length === 0 && (isWayland || isX11));
  // Under Wayland, xprintidle fails or sees only the input that goes to X11 programs.
  const ownMs = hasOwnDesktop
    ? ((isX11 ? await x11IdleMs(system) : undefined) ?? (await idleMonitorMs(system)))
    : undefined;
  if (hasOwnDesktop && own === undefined && ownMs === undefined)
    throw new Error(isWayland ? WAYLAND_PROBLEM : X11_PROBLEM);
  const hinted = sessions.filter((session) => session !== own || ownMs === undefined);
  return Math.min(ownMs ?? Number.POSITIVE_INFINITY, ...hinted.map((session) => hintedIdleMs(session, system.nowMs())));
}

async function x11IdleMs({ env, run }: DesktopSystem): Promise<number | undefined> {
  const ms = wholeNumber(await run('xprintidle', []));
  if (ms !== undefined || env.INVOCATION_ID === undefined) return ms;
  // A service that started before this login lacks the desktop's variables. The service manager has them.
  const variables = (await run('systemctl', ['--user', 'show-environment']))?.match(/^(DISPLAY|XAUTHORITY)=.*/gm);
  return variables ? wholeNumber(await run('env', [...variables, 'xprintidle'])) : undefined;
}

/** The D-Bus names of GNOME's and Cinnamon's idle monitors. */
const IDLE_MONITORS = ['org.gnome.Mutter.IdleMonitor', 'org.cinnamon.Muffin.IdleMonitor'];

async function idleMonitorMs({ run }: DesktopSystem): Promise<number | undefined> {
  for (const name of IDLE_MONITORS) {
    const object = `/${name.replaceAll('.', '/')}/Core`;
    const output =
      (await run('busctl', ['--user', 'call', name, object, name, 'GetIdletime'])) ??
      (await run('gdbus', ['call', '--session', '-d', name, '-o', object, '-m', `${name}.GetIdletime`]));
    const ms = wholeNumber(/^(?:t|\(uint64) (\d+)/.exec(output ?? '')?.[1]);
    if (ms !== undefined) return ms;
  }
  return undefined;
}

const PROPERTIES = ['User', 'Type', 'Class', 'State', 'IdleHint', 'IdleSinceHint', 'LockedHint'] as const;
type Session = Readonly<Partial<Record<(typeof PROPERTIES)[number], string>>>;

/** The sessions in the foreground; none where logind does not run. */
async function activeSessions({ run }: DesktopSystem): Promise<readonly Session[]> {
  const ids = (await run('loginctl', ['list-sessions', '--no-legend']))?.match(/(?<=^\s*)\w+/gm) ?? [];
  if (ids.length === 0) return [];
  const output = await run('loginctl', ['show-session', ...ids, ...PROPERTIES.flatMap((name) => ['-p', name])]);
  if (output === undefined) throw new Error('`loginctl show-session` failed');
  return output
    .split('\n\n')
    .map((block): Session => Object.fromEntries(block.split('\n').map((line) => line.split('=', 2))))
    .filter(({ State }) => State === 'active');
}

function hintedIdleMs({ Type, IdleHint, IdleSinceHint, LockedHint }: Session, nowMs: number): number {
  const changedMs = (wholeNumber(IdleSinceHint) ?? 0) / 1_000;
  if (IdleHint === 'yes') return Math.max(0, nowMs - changedMs);
  if (LockedHint === 'yes') return Number.POSITIVE_INFINITY;
  // A desktop that never sets logind's IdleHint, such as KDE Plasma, reports "no" with a zero timestamp.
  if (changedMs === 0) throw new Error(Type === 'wayland' ? WAYLAND_PROBLEM : X11_PROBLEM);
  return 0;
}

const wholeNumber = (text: string | undefined): number | undefined =>
  text !== undefined && /^\d+$/.test(text.trim()) ? Number(text) : undefined;

/** PowerShell compiles its helper on each call, which takes seconds on a machine that trains. */
const TIMEOUT_MS = process.platform === 'win32' ? 20_000 : 3_000;

export const thisDesktop: DesktopSystem = {
  platform: process.platform,
  env: process.env,
  uid: process.getuid?.(),
  nowMs: Date.now,
  run: (command, args) =>
    new Promise((resolve) => {
      const options = { timeout: TIMEOUT_MS, killSignal: 'SIGKILL', maxBuffer: 2 ** 22, windowsHide: true } as const;
      execFile(command, args, options, (error, stdout) => resolve(error === null ? stdout : undefined));
    }),
};
