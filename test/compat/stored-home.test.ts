import { existsSync, globSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { updateCopy, withLauncherLock } from '../../src/cli/archive/installed-copy.ts';
import { installedService, PROGRAM } from '../../src/energy/provider/setup/install-service.ts';
import { resumeService } from '../../src/energy/provider/setup/suspend-service.ts';
import { writeProgram, writeServiceManager } from './home-archive.ts';
import { unpack } from './release-data.ts';
import { FOLDER_PLACEHOLDER, RELEASES, ROOT } from './releases.ts';

/** Opens what scripts/generate/write-release-home.ts wrote. */

const UNIT = '.config/systemd/user/heliotrope-home.service';

describe.each(RELEASES.filter(({ hasSlices }) => hasSlices))('a home with the archive of $version', (release) => {
  function open() {
    const data = unpack<{ readonly launcher: string }>(release.commit, 'home.tar.gz');
    const { folder, at, text } = data;
    for (const file of [UNIT, ...globSync('home/**/*.json', { cwd: folder })])
      writeFileSync(at(file), text(file).replaceAll(FOLDER_PLACEHOLDER, folder));
    writeServiceManager(at('bin'));
    vi.stubEnv('PATH', at('bin'));
    onTestFinished(() => void vi.unstubAllEnvs());
    return data;
  }

  it('has its program replaced only by a later version, which stops its page and keeps its settings', async () => {
    const { at, text } = open();
    const [state, site] = [at('home'), text('home/site/site.yaml')];
    const install = async (version: string) => {
      await withLauncherLock(state, () => updateCopy(writeProgram(at(version), version), state, () => {}));
      const installed = text('home/program/dist/cli/main.js');
      return { installed, isPageRunning: existsSync(at('home/background/service-command.json')) };
    };
    expect(await install('0.0.1')).toEqual({ installed: release.version, isPageRunning: true });
    expect(await install('99.0.0')).toEqual({ installed: '99.0.0', isPageRunning: false });
    expect(text('bin/calls')).toContain('systemctl --user stop heliotrope-home.service');
    expect(text('home/site/site.yaml')).toBe(site);
  });

  it('has its suspended service started once, with the current program and its own arguments', () => {
    const { at, text } = open();
    const site = at('home/site');
    expect(installedService(site)).toMatchObject({ isPage: true });
    expect([resumeService(site, expect.unreachable), resumeService(site, expect.unreachable)]).toEqual([true, false]);
    expect(text(UNIT)).toContain(`ExecStart="${[...PROGRAM, 'provide', '--page'].join('" "')}"\n`);
    expect(text('bin/calls')).toContain('systemctl --user start heliotrope-home.service');
  });

  it('finds the file with which it opens a later installed copy', () => {
    const source = open().expected.launcher.replace(/^dist(.*)js$/, 'src$1ts');
    expect(existsSync(path.join(ROOT, source)), source).toBe(true);
  });
});
