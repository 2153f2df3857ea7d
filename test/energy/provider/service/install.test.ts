/** Installation on each system, with stubs in place of its service manager. */
import { spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir, userInfo } from 'node:os';
import path from 'node:path';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { serviceFor } from '../../../../src/energy/provider/service.ts';
import {
  installedService,
  installService,
  removeService,
  serviceOf,
} from '../../../../src/energy/provider/setup/install-service.ts';
import { resumeService, suspendService } from '../../../../src/energy/provider/setup/suspend-service.ts';

const { platform } = process;
const { username } = userInfo();
let root: string;
let folder: string;
let warnings: string[];

beforeEach(() => {
  root = mkdtempSync(path.join(tmpdir(), 'service-'));
  folder = path.join(root, 'site');
  warnings = [];
  mkdirSync(path.join(root, 'bin'));
  // Only stubs can be started.
  vi.stubEnv('PATH', path.join(root, 'bin'));
  vi.stubEnv('HOME', root);
});
afterEach(() => {
  Object.defineProperty(process, 'platform', { value: platform });
  vi.unstubAllEnvs();
  rmSync(root, { recursive: true });
});

/** @param programs the shell code that ends each stub */
function stub(programs: Readonly<Record<string, string>>): void {
  for (const [name, end] of Object.entries(programs))
    writeFileSync(path.join(root, 'bin', name), `#!/bin/sh\necho "${name} $*" >> ${root}/calls\n${end}\n`, {
      mode: 0o755,
    });
}
function takeCalls(): string {
  const calls = readFileSync(path.join(root, 'calls'), 'utf8');
  rmSync(path.join(root, 'calls'));
  return calls;
}
const warn = (warning: string): void => void warnings.push(warning);
const install = (link = 'link'): boolean => installService(serviceOf('home', 'site.yaml', folder, link), folder, warn);

it('Linux: enables lingering, and disables it on removal, also after a second installation', () => {
  stub({ systemctl: '', loginctl: '', test: 'exit 1' });
  expect([install(), warnings]).toEqual([true, []]);
  expect(takeCalls()).toContain(`loginctl --no-ask-password enable-linger ${username}\nsystemctl`);
  stub({ test: '' });
  install();
  removeService(folder, warn);
  expect(takeCalls().match(/\w+-linger/g)).toEqual(['disable-linger']);
});

it('Linux: leaves lingering alone if it was on before', () => {
  stub({ systemctl: '', loginctl: '', test: '' });
  install();
  removeService(folder, warn);
  expect(takeCalls()).not.toContain('loginctl');
});

it('Linux: starts the service and prints the one command if lingering needs root', () => {
  stub({ systemctl: '', loginctl: 'exit 1', test: 'exit 1' });
  expect(install()).toBe(true);
  expect(warnings).toEqual([expect.stringContaining(`\n  sudo loginctl --no-ask-password enable-linger ${username}`)]);
});

it('reports the service manager’s own error', () => {
  stub({ systemctl: 'echo "Failed to connect to bus: No medium found" >&2; exit 1', test: '' });
  expect(install()).toBe(false);
  expect(warnings[0]).toContain('systemctl --user daemon-reload (Failed to connect to bus: No medium found)');
});

it('macOS: loads the agent, prints the command for the daemon, and changes the link without a restart', () => {
  Object.defineProperty(process, 'platform', { value: 'darwin' });
  stub({ launchctl: '', sh: 'exit 1', test: 'exit 1' });
  expect(install()).toBe(true);
  expect(takeCalls()).toContain(`launchctl load -w ${root}/Library/LaunchAgents/org.heliotrope.home.plist`);
  expect(warnings).toEqual([expect.stringMatching(/\n {2}sudo sh -c 'install .* && launchctl bootstrap system /)]);
  stub({ test: '' });
  install('next');
  expect(takeCalls()).not.toContain('unload');
  expect(readFileSync(path.join(folder, 'service-command.json'), 'utf8')).toContain('"next"');
  removeService(folder, warn);
  expect(warnings.slice(1)).toEqual([expect.stringContaining("sudo sh -c 'launchctl bootout system/")]);
  expect(existsSync(path.join(root, 'Library/LaunchAgents/org.heliotrope.home.plist'))).toBe(false);
});

it.each([
  ['', 0, ['org.heliotrope.home', 'org.heliotrope.page']],
  ['exit 5', 5, []],
])('macOS: the daemon replaces the jobs of the login session only once it has started (%s)', (end, status, jobs) => {
  Object.defineProperty(process, 'platform', { value: 'darwin' });
  stub({ install: '', id: 'echo 501', launchctl: `[ $1 = bootout ] && exit 3\n${end || 'exit 0'}` });
  const [, ...script] = serviceOf('home', 'site.yaml', folder, 'link').boot!.enable;
  expect(spawnSync('/bin/sh', script).status).toBe(status);
  expect(takeCalls().match(/(?<=launchctl bootout gui\/501\/).*/g) ?? []).toEqual(jobs);
});

it.each([
  ['linux', /systemctl --user stop .*daemon-reload\nsystemctl --user start /s],
  ['darwin', /launchctl unload .*launchctl load /s],
] as const)('%s: a suspended service resumes with this program, and keeps everything else', (system, calls) => {
  Object.defineProperty(process, 'platform', { value: system });
  stub({ systemctl: '', launchctl: '', test: '', sh: '' });
  const offers = ['provide', '--page', '--standby', '--lan'];
  const settings = { environment: { HF_TOKEN: 'secret' }, noticeS: 60 };
  const program = ['/old "folder" 100%/node', '--disable-warning=ExperimentalWarning', '/old "folder" 100%/main.js'];
  const input = {
    platform: system,
    program,
    name: 'home',
    siteFile: 'site.yaml',
    folder,
    link: '',
    offers,
    ...settings,
  };
  installService(serviceFor(input)!, folder, warn, { isPage: true });
  takeCalls();
  suspendService(folder, warn);
  // An upgrade that was interrupted is repeated.
  suspendService(folder, warn);
  expect([resumeService(folder, warn), resumeService(folder, warn), warnings]).toEqual([true, false, []]);
  expect(takeCalls()).toMatch(calls);
  const { files } = serviceOf('home', 'site.yaml', folder, '', offers, settings);
  for (const { file, content } of files) expect(readFileSync(file, 'utf8')).toBe(content);
  expect(installedService(folder)?.isPage).toBe(true);
});
