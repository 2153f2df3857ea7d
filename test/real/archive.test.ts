/** The archives as a homeowner uses them: Linux's with an empty PATH, and Windows' under Wine (scripts/install/wine.mjs). */
import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, existsSync, mkdirSync, openSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { findChromium } from '../../scripts/install/chromium.mjs';
import { hasWine, WINE } from '../../scripts/install/wine.mjs';
import { launchChromium } from '../../scripts/test/launch-chromium.mjs';
import { askPage } from '../../src/energy/provider-page/page-address.ts';
import { VERSION } from '../../src/util/package.ts';
import { ROOT, scratch } from '../e2e/command.ts';
import { startCommunity } from '../host/community/server.ts';
import { openHomePage } from '../web/home-page.ts';
import { downloadFromInvitation, earnWithInvitation, inviteMachine } from '../web/invitation-path.ts';

const TIMEOUT_MS = 900_000;
const SLOWLY = { timeout: 120_000, interval: 200 };
/** Spaces, shell characters and letters outside every single code page. */
const ODD_NAME = 'Zoë & 太陽 (1)';
const root = scratch();
/** A folder with archives that were built before. */
const archives = process.env.TEST_ARCHIVES ?? path.join(root, 'archives');
const archiveOf = (ending: string): string => path.join(archives, `heliotrope-home-${VERSION}-${ending}`);

beforeAll(() => {
  if (existsSync(archives)) return;
  const platforms = ['linux-x64', ...(hasWine() ? ['windows-x64'] : [])].flatMap((name) => ['--platform', name]);
  execFileSync(process.execPath, [path.join(ROOT, 'scripts/build/archive.mjs'), archives, '--fast', ...platforms]);
}, TIMEOUT_MS);
afterAll(() => rmSync(root, { recursive: true, force: true, maxRetries: 5 }), TIMEOUT_MS);

/** Unpacks with the system's programs. With `version`, the folder poses as that release. */
function unpack(archive: string, parent: string, version = VERSION): string {
  mkdirSync(parent, { recursive: true });
  if (archive.endsWith('.zip')) execFileSync('unzip', ['-q', archive], { cwd: parent });
  else execFileSync('tar', ['-xzf', archive], { cwd: parent });
  const folder = path.join(parent, readdirSync(parent)[0]!);
  const manifest = path.join(folder, 'program/package.json');
  writeFileSync(manifest, readFileSync(manifest, 'utf8').replace(VERSION, version));
  return folder;
}

/** A browser that records its links. */
function browserIn(folder: string) {
  const [program, log] = [path.join(folder, 'xdg-open'), path.join(folder, 'links')];
  mkdirSync(folder, { recursive: true });
  writeFileSync(log, '');
  writeFileSync(program, `#!/bin/sh\necho "$1" >> '${log}'\n`, { mode: 0o755 });
  const links = (): string[] => readFileSync(log, 'utf8').split('\n').slice(0, -1);
  return {
    program,
    async link(count: number): Promise<string> {
      await expect.poll(links, SLOWLY).toHaveLength(count);
      return links().at(-1)!;
    },
  };
}

let runs = 0;
/** Output goes to a file, because Node under Wine cannot write to a Unix pipe. */
async function run([program, ...args]: readonly string[], cwd: string, env: NodeJS.ProcessEnv): Promise<string> {
  const log = path.join(root, `output-${runs++}`);
  const output = openSync(log, 'a');
  const child = spawn(program!, args, { cwd, env, stdio: ['ignore', output, output] });
  closeSync(output);
  const [status] = await once(child, 'exit');
  expect(status, readFileSync(log, 'utf8')).toBe(0);
  return readFileSync(log, 'utf8');
}

const textOf = (...parts: string[]): string => readFileSync(path.join(...parts), 'utf8');
const installedVersion = (state: string): string => JSON.parse(textOf(state, 'program/package.json')).version;

describe.skipIf(findChromium() === undefined)('an archive', { timeout: TIMEOUT_MS }, () => {
  it('opens, upgrades, trains and uninstalls on Linux with an empty PATH', async () => {
    const home = path.join(root, 'linux', ODD_NAME);
    const state = path.join(home, '.local/state/heliotrope');
    const browser = browserIn(path.join(root, 'linux/browser'));
    const env = { HOME: home, PATH: '', BROWSER: browser.program };
    const start = (folder: string, name: string, ...args: string[]) =>
      run([path.join(folder, name), ...args], home, env);
    const first = unpack(archiveOf('linux-x64.tar.gz'), path.join(home, 'first'));
    const second = unpack(archiveOf('linux-x64.tar.gz'), path.join(home, 'second'), '10.0.0');
    onTestFinished(() => rmSync(path.join(state, 'background/service-command.json'), { force: true }));

    const both = await Promise.all([start(first, 'Open Heliotrope'), start(first, 'Open Heliotrope')]);
    expect(
      both
        .join('')
        .match(/Copying|Starting/g)
        ?.sort(),
    ).toEqual(['Copying', 'Starting']);
    const { page, errors } = await openHomePage(await browser.link(2));
    await page.getByLabel('Town', { exact: true }).waitFor();
    expect(errors).toEqual([]);
    await start(first, 'heliotrope', 'provide', '--town', 'Munich', '--pv-peak', '8kW', '--yes');
    const site = textOf(state, 'site/site.yaml');

    const address = textOf(state, 'site/page.json');
    await start(second, 'Open Heliotrope');
    expect(textOf(state, 'site/page.json')).not.toBe(address);
    await start(first, 'Open Heliotrope');
    await browser.link(4);
    expect([installedVersion(state), textOf(state, 'site/site.yaml')]).toEqual(['10.0.0', site]);
    rmSync(first, { recursive: true });

    await start(second, 'heliotrope', 'train', 'examples/table.yaml', '--islands', '1');
    const [name] = readdirSync(path.join(home, 'runs')).filter((each) => !each.startsWith('.'));
    expect(JSON.parse(textOf(home, 'runs', name!, 'summary.json')).status).toBe('finished');

    expect(await start(second, 'Uninstall Heliotrope')).toContain('Heliotrope is uninstalled');
    expect(await askPage(path.join(state, 'site'))).toBeUndefined();
    expect([existsSync(state), existsSync(path.join(home, '.cache/heliotrope'))]).toEqual([false, false]);
  });

  it('has every package that the program loads at run time', async () => {
    const program = path.join(unpack(archiveOf('linux-x64.tar.gz'), path.join(root, 'packages')), 'program');
    const { dependencies } = JSON.parse(textOf(ROOT, 'package.json'));
    const names = Object.keys(dependencies).filter((name) => existsSync(path.join(program, 'node_modules', name)));
    expect(names).toEqual(expect.arrayContaining(['@aws-sdk/credential-provider-node', '@jsquash/png', 'mqtt', 'pg']));
    // These two export only subpaths.
    const imported = names.map((name) =>
      name === 'read-excel-file' ? `${name}/node` : name.startsWith('@jsquash/') ? `${name}/decode.js` : name,
    );
    const code = `for (const name of ${JSON.stringify(imported)}) await import(name);`;
    await run([path.join(program, 'node_modules/node/bin/node'), '--input-type=module', '--eval', code], program, {});
  });

  it.skipIf(!hasWine())(
    'goes from an invitation to a paid round on Windows, and upgrades with its service',
    async () => {
      const server = await startCommunity({ providers: 'approved' });
      onTestFinished(() => server.close());
      const invitation = await inviteMachine(server);
      const chromium = await launchChromium();
      const download = await downloadFromInvitation(chromium, server, invitation, archiveOf('windows-x64.zip')).finally(
        () => chromium.close(),
      );
      const home = path.join(root, 'windows', ODD_NAME);
      const state = path.join(home, 'state');
      // Wine passes a link for the default browser to xdg-open.
      const browser = browserIn(path.join(root, 'windows/browser'));
      const env = {
        ...WINE.environment,
        HOME: root,
        PATH: path.dirname(browser.program),
        HELIOTROPE_HOME: `Z:${state.replaceAll('/', '\\')}`,
        HELIOTROPE_THREADS: '1',
      };
      onTestFinished(() => void spawnSync(WINE.server, ['--kill'], { env }));
      const start = (folder: string, ...words: string[]) => run([WINE.program, 'cmd', '/c', ...words], folder, env);
      const first = unpack(download, path.join(home, 'first'));
      await start(first, 'Open Heliotrope.cmd');
      const page = await earnWithInvitation(server, await browser.link(1), invitation);

      const origin = new URL(page.url()).origin;
      const boot = await page.request.post(`${origin}/v1/home/start-at-boot`, {
        data: { isOn: true },
        headers: { origin },
      });
      expect(boot.status(), await boot.text()).toBe(200);
      await page.close();
      const kept = () =>
        ['market.key', 'site/site.yaml', 'site/service-command.json'].map((file) => textOf(state, file));
      const before = kept();
      // Wine stores tasks but does not run them.
      const action = /<Exec>.*<\/Exec>/s.exec(readFileSync(path.join(state, 'site/service-boot.xml'), 'utf16le'))![0];
      const words = [...action.matchAll(/&quot;(.*?)&quot;/g)].map(([, word]) => word!.replaceAll('&amp;', '&'));
      const service = run([WINE.program, ...words], root, env);
      await expect.poll(() => existsSync(path.join(state, 'site/service.log')), SLOWLY).toBe(true);
      rmSync(first, { recursive: true });

      const second = unpack(download, path.join(home, 'second'), '10.0.0');
      await start(second, 'Open Heliotrope.cmd');
      await service;
      expect([installedVersion(state), ...kept()]).toEqual(['10.0.0', ...before]);
      const upgraded = await openHomePage(await browser.link(2));
      await upgraded.page.locator('[data-figure=Balance]', { hasText: /[1-9]/ }).waitFor();
      await upgraded.page.close();
      expect(await start(second, 'heliotrope.cmd', '--version')).toContain('10.0.0');

      const tasks = path.join(WINE.environment.WINEPREFIX!, 'drive_c/windows/system32/tasks');
      const registered = () => readdirSync(tasks).filter((name) => name.startsWith('heliotrope-'));
      expect(registered()).toHaveLength(2);
      expect(await start(second, 'Uninstall Heliotrope.cmd')).toContain('The only key to your earnings is kept');
      // Downloads stay in a folder that HELIOTROPE_HOME names.
      const left = readdirSync(state).filter((name) => !['bases', 'pytorch', 'unpacked'].includes(name));
      expect([registered(), left.sort()]).toEqual([[], ['last-market.json', 'market.key', 'receipts']]);
    },
  );
});
