/** The Windows builds of Node and ONNX Runtime under Wine. Needs scripts/install/wine.mjs. */
import { spawn, spawnSync } from 'node:child_process';
import { closeSync, existsSync, mkdirSync, openSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { hasWine, WINE } from '../../scripts/install/wine.mjs';
import { ROOT, type Running, scratch, start, tinyRun } from '../e2e/command.ts';

const SLOWLY = { timeout: 300_000, interval: 200 };
const windowsPath = (file: string): string => `Z:${file.replaceAll('/', '\\')}`;

describe.skipIf(!hasWine())('on Windows', { timeout: 900_000 }, () => {
  let root: string;
  let folder: string;
  let host: Running | undefined;
  let count = 0;
  const environment = (): NodeJS.ProcessEnv => ({
    ...WINE.environment,
    HOME: root,
    HELIOTROPE_HOME: windowsPath(path.join(folder, 'state')),
    NODE_COMPILE_CACHE: 'C:\\compile-cache',
  });

  beforeEach(() => {
    root = scratch();
    folder = path.join(root, 'Zoë 太陽');
    mkdirSync(folder);
  });
  afterEach(async () => {
    spawnSync(WINE.server, ['--kill'], { env: environment() });
    host?.child.kill('SIGKILL');
    await host?.done;
    rmSync(root, { recursive: true, force: true, maxRetries: 5 });
  });

  /** Output goes to a file, because Node under Wine cannot write to a Unix pipe. */
  function wine(...args: string[]) {
    const log = path.join(root, `output-${count++}`);
    const output = openSync(log, 'a');
    const options = { cwd: folder, env: environment(), detached: true };
    const child = spawn(WINE.program, args, { ...options, stdio: ['ignore', output, output] });
    closeSync(output);
    const text = (): string => readFileSync(log, 'utf8');
    const exited = new Promise<number | null>((resolve) => child.once('exit', resolve));
    return {
      text,
      async ends(status: number): Promise<string> {
        expect(await exited, text()).toBe(status);
        return text();
      },
      /** Like a console, Wine passes this to each process of the group as CTRL_C_EVENT. */
      pressCtrlC: () => process.kill(-child.pid!, 'SIGINT'),
    };
  }
  const node = (script: string, ...args: string[]) => wine(WINE.node, windowsPath(path.join(ROOT, script)), ...args);
  const heliotrope = (...args: string[]) => node('bin/heliotrope.mjs', ...args);
  const eventsOf = (parent: string, run: string): string => {
    const file = path.join(parent, 'runs', run, 'events.log');
    return existsSync(file) ? readFileSync(file, 'utf8') : '';
  };
  const hostLogs = (text: string) => expect.poll(() => eventsOf(root, 'linux'), SLOWLY).toContain(text);

  async function linuxHost(): Promise<string> {
    const file = tinyRun(root, 'linux', { islands: 1, stop: { steps: 1e7 } });
    host = start(['serve', file, '--port', '0', '--no-lan'], root);
    await host.said(/join '.*'/);
    return /join '(.*)'/.exec(host.stderr())![1]!;
  }

  it('replaces open files, removes locked runs and runs batch files', async () => {
    await node('test/real/windows-files.ts', windowsPath(folder)).ends(0);
  });

  it('passes the smoke test', async () => {
    expect(await node('scripts/test/smoke.mjs').ends(0)).toContain('ok: export and import a run');
  });

  it('an island trains for a Linux host, and leaves gracefully on Ctrl-C', async () => {
    const island = heliotrope('join', await linuxHost(), '--device', 'cpu', '--threads', '1');
    await hostLogs('merged at step');
    island.pressCtrlC();
    expect(await island.ends(130)).toContain('stopped; run the same command to rejoin');
    await hostLogs('stopped by its owner');
  });

  it('train saves a checkpoint on Ctrl-C, and resumes from it', async () => {
    writeFileSync(path.join(folder, 'text.txt'), readFileSync(path.join(ROOT, 'README.md')).toString().repeat(5));
    tinyRun(folder, 'tiny', { data: 'text.txt', islands: 1, stop: { steps: 1e7 } });
    const events = (): string => eventsOf(folder, 'tiny');
    for (const args of [['tiny.yaml'], ['--resume', 'tiny']]) {
      const before = events().length;
      const train = heliotrope('train', ...args, '--device', 'cpu');
      await expect.poll(() => events().slice(before), SLOWLY).toContain('merged at step');
      train.pressCtrlC();
      await train.ends(130);
      expect(events().slice(before)).toMatch(/checkpoint \d+ is complete.*interrupted/s);
    }
    expect(events()).toContain('island-1 restored checkpoint');
  });

  it('provide --install registers tasks whose command trains, and --uninstall stops it gracefully', async () => {
    const site = path.join(folder, 'state/site');
    mkdirSync(site, { recursive: true });
    writeFileSync(
      path.join(site, 'site.yaml'),
      'location: { latitudeDeg: 48, longitudeDeg: 8 }\npolicy: { mode: always }',
    );
    expect(await heliotrope('provide', await linuxHost(), '--install', '--device', 'cpu').ends(0)).toContain('Logs:');
    const tasks = path.join(WINE.environment.WINEPREFIX!, 'drive_c/windows/system32/tasks');
    const registered = () =>
      ['heliotrope-home', 'heliotrope-home-boot'].filter((name) => existsSync(path.join(tasks, name)));
    expect(registered()).toHaveLength(2);
    // Wine stores tasks but does not run them.
    const action = /<Exec>.*<\/Exec>/s.exec(readFileSync(path.join(site, 'service-boot.xml'), 'utf16le'))![0];
    const supervisor = wine(...[...action.matchAll(/&quot;(.*?)&quot;/g)].map(([, word]) => word!));
    await hostLogs('merged at step');
    expect(await heliotrope('provide', '--uninstall').ends(0)).toContain('Uninstalled completely');
    await supervisor.ends(0);
    await hostLogs('stopped by its owner');
    expect([registered(), existsSync(site)]).toEqual([[], false]);
  });
});
