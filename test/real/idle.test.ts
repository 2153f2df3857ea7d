/** Idle detection against GNOME's compositor and an X server, each on a D-Bus of its own. Needs scripts/install/desktops.mjs. */
import { type ChildProcess, execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { missingDesktopPrograms } from '../../scripts/install/desktops.mjs';
import { desktopIdleMs } from '../../src/energy/provider/inputs/desktop-idle.ts';
import { IdleWatch } from '../../src/energy/provider/inputs/idle.ts';

describe.skipIf(missingDesktopPrograms().length > 0)('a real desktop', () => {
  const children: ChildProcess[] = [];
  let folder: string;
  const start = (command: string, ...args: string[]): ChildProcess => {
    children.push(spawn(command, args, { stdio: ['ignore', 'pipe', 'ignore'] }));
    return children.at(-1)!;
  };
  const firstLine = async (child: ChildProcess): Promise<string> => String(await once(child.stdout!, 'data')).trim();
  const idleMs = (): Promise<number> => desktopIdleMs().catch(() => Number.NaN);
  const slowly = { timeout: 90_000, interval: 500 };

  beforeEach(async () => {
    folder = mkdtempSync(path.join(tmpdir(), 'desktop-'));
    for (const name of ['DISPLAY', 'WAYLAND_DISPLAY', 'XDG_SESSION_TYPE']) vi.stubEnv(name, undefined);
    for (const name of ['HOME', 'XDG_RUNTIME_DIR']) vi.stubEnv(name, folder);
    vi.stubEnv('GSETTINGS_BACKEND', 'memory');
    const bus = await firstLine(
      start('dbus-daemon', '--session', '--nofork', '--print-address', `--address=unix:path=${folder}/bus`),
    );
    // Neither the desktop nor the logind of the person who runs the test is asked.
    for (const name of ['DBUS_SESSION_BUS_ADDRESS', 'DBUS_SYSTEM_BUS_ADDRESS']) vi.stubEnv(name, bus);
  });
  afterEach(async () => {
    for (const child of children.splice(0).reverse())
      if (child.exitCode === null && child.kill()) await once(child, 'exit');
    vi.unstubAllEnvs();
    rmSync(folder, { recursive: true, force: true });
  });

  it('Wayland: the owner is present until mutter answers; then its idle time counts, and input resets it', async () => {
    vi.stubEnv('XDG_SESSION_TYPE', 'wayland');
    const said: string[] = [];
    const sources = { terminals: [], proc: undefined, desktopIdleMs, nowMs: Date.now, ownPid: process.pid };
    const watch = new IdleWatch(sources, (sentence) => said.push(sentence));
    await watch.ready();
    const askedMs = Date.now();
    expect(watch.idleSinceMs()).toBeGreaterThanOrEqual(askedMs);
    expect(said).toEqual([expect.stringContaining('the Wayland desktop reports no idle time')]);

    vi.stubEnv('MUTTER_DEBUG_RESET_IDLETIME', '1');
    start('mutter', '--headless', '--wayland', '--no-x11', '--sm-disable');
    await expect.poll(() => Date.now() - watch.idleSinceMs()!, slowly).toBeGreaterThan(3_000);
    expect(said[1]).toBe('idle detection works again');

    const inputMs = Date.now();
    const monitor = 'org.gnome.Mutter.IdleMonitor';
    execFileSync('busctl', ['--user', 'call', monitor, '/org/gnome/Mutter/IdleMonitor/Core', monitor, 'ResetIdletime']);
    expect(await idleMs()).toBeLessThanOrEqual(Date.now() - inputMs);
    await expect.poll(() => watch.idleSinceMs(), slowly).toBeGreaterThanOrEqual(inputMs);
  });

  it('X11: xprintidle gives milliseconds', async () => {
    const startedMs = Date.now();
    vi.stubEnv('DISPLAY', `:${await firstLine(start('Xvfb', '-displayfd', '1', '-nolisten', 'tcp', '-noreset'))}`);
    await expect.poll(idleMs, slowly).toBeGreaterThan(2_000);
    expect(await idleMs()).toBeLessThanOrEqual(Date.now() - startedMs);
  });
});
