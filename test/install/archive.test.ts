/** The archives' launchers and upgrades, around a small stand-in for the program. test/real/archive.test.ts has the real one. */
import { execFileSync } from 'node:child_process';
import {
  existsSync,
  globSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { unzipSync } from 'fflate';
import { listSync } from 'tar';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { launchersFor } from '../../scripts/build/launchers.mjs';
import { pack } from '../../scripts/build/pack.mjs';
import { PAGE_PACKAGES, thirdPartyLicenses } from '../../scripts/build/packages.mjs';
import { copyIn, nodeIn, updateCopy, withLauncherLock } from '../../src/cli/archive/installed-copy.ts';
import { removeFiles } from '../../src/cli/archive/uninstall.ts';
import { startSessionJob } from '../../src/energy/provider/service/launchd.ts';

const ROOT = path.resolve(import.meta.dirname, '../..');
const textOf = (...parts: string[]): string => readFileSync(path.join(...parts), 'utf8');
let root: string;

beforeEach(() => {
  root = mkdtempSync(path.join(tmpdir(), 'Zoë & $太陽 (1) '));
});
afterEach(() => rmSync(root, { recursive: true }));

function write(file: string, text: string): void {
  mkdirSync(path.dirname(file), { recursive: true });
  writeFileSync(file, text, { mode: 0o755 });
}

/** Its Node prints its arguments. */
function program(folder: string, version = '1.0.0', build = 'a'): string {
  write(path.join(folder, 'package.json'), JSON.stringify({ version, build }));
  write(nodeIn(folder), '#!/bin/sh\nprintf "%s\\n" "$@"\n');
  write(path.join(folder, 'dist/main.js'), 'code');
  const sizes = { [path.relative(folder, nodeIn(folder))]: statSync(nodeIn(folder)).size, 'dist/main.js': 4 };
  write(path.join(folder, 'file-sizes.json'), JSON.stringify(sizes));
  return folder;
}

it.each([
  ['linux', 'Open Heliotrope'],
  ['macos', 'Open Heliotrope.app/Contents/MacOS/launcher'],
])('the scripts for %s find the program with an empty PATH, also through a link', (system, opener) => {
  const launchers = launchersFor(system, '1.0.0');
  for (const [name, text] of Object.entries(launchers.files)) write(path.join(root, 'unpacked', name), text);
  const folder = program(path.join(root, 'unpacked', launchers.program));
  const argumentsOf = (file: string, ...args: string[]): string[] =>
    execFileSync(path.join(root, file), args, { env: { PATH: '', HOME: root }, encoding: 'utf8' })
      .trim()
      .split('\n');
  const [, launcher, action] = argumentsOf(`unpacked/${opener}`);
  const source = path.relative(folder, launcher!).replace(/^dist(.*)js$/, 'src$1ts');
  expect([existsSync(path.join(ROOT, source)), action]).toEqual([true, 'open']);
  symlinkSync('unpacked/heliotrope', path.join(root, 'link'));
  expect(argumentsOf('link', 'train', 'a b.yaml')).toEqual([
    path.join(folder, 'bin/heliotrope.mjs'),
    'train',
    'a b.yaml',
  ]);
});

it('a later version or another build replaces the installed copy, and an earlier version does not', async () => {
  const state = path.join(root, 'state');
  write(path.join(state, 'market.key'), 'key');
  const open = async (version: string, build: string): Promise<string> => {
    const source = program(path.join(root, version + build), version, build);
    write(path.join(source, `only-in-${version}${build}`), '');
    await updateCopy(source, state, () => {});
    return globSync('only-in-*', { cwd: copyIn(state) }).join();
  };
  expect(await open('0.9.0', 'a')).toBe('only-in-0.9.0a');
  expect(await open('0.10.0', 'a')).toBe('only-in-0.10.0a');
  expect(await open('0.10.0', 'b')).toBe('only-in-0.10.0b');
  expect(await open('0.9.1', 'c')).toBe('only-in-0.10.0b');
  // A virus scanner has removed it.
  rmSync(nodeIn(copyIn(state)));
  await open('0.10.0', 'b');
  expect(existsSync(nodeIn(copyIn(state)))).toBe(true);
  expect([readdirSync(state).sort(), textOf(state, 'market.key')]).toEqual([['market.key', 'program'], 'key']);
});

it('a failed copy leaves the installed one as it was', async () => {
  const state = path.join(root, 'state');
  await updateCopy(program(path.join(root, 'first')), state, () => {});
  const second = program(path.join(root, 'second'), '2.0.0');
  symlinkSync('missing', path.join(second, 'cannot-be-copied'));
  await expect(updateCopy(second, state, () => {})).rejects.toThrow(/copy Heliotrope/);
  expect([readdirSync(state), textOf(copyIn(state), 'package.json')]).toEqual([
    ['program'],
    expect.stringContaining('1.0.0'),
  ]);
});

it('a half-unpacked folder is not installed, and only its own version or a later one repairs a copy', async () => {
  const state = path.join(root, 'state');
  const open = (source: string) => updateCopy(source, state, () => {});
  const [first, second] = [program(path.join(root, 'first')), path.join(root, 'second')];
  await open(first);
  for (const file of ['dist/main.js', 'file-sizes.json', 'package.json']) {
    write(path.join(program(second, '2.0.0'), file), '{');
    await expect(open(second)).rejects.toThrow(`incomplete: ${path.join(second, file)}`);
    expect([readdirSync(state), textOf(copyIn(state), 'package.json')]).toEqual([
      ['program'],
      textOf(first, 'package.json'),
    ]);
  }
  await open(program(second, '2.0.0'));
  rmSync(path.join(copyIn(state), 'dist/main.js'));
  await expect(open(first)).rejects.toThrow('too old to repair it');
  await open(second);
  expect(textOf(copyIn(state), 'dist/main.js')).toBe('code');
});

it("keeps the owner's files in a folder that HELIOTROPE_HOME names", async () => {
  const [source, disk] = [program(path.join(root, 'unpacked')), path.join(root, 'disk')];
  const own = ['datasets/thesis.csv', 'program/main.c'];
  for (const file of own) write(path.join(disk, file), 'own');
  await expect(updateCopy(source, disk, () => {})).rejects.toThrow("files that are not Heliotrope's");
  expect(await removeFiles(disk, { HELIOTROPE_HOME: disk })).toEqual([path.join(disk, 'datasets'), copyIn(disk)]);
  expect(own.map((file) => textOf(disk, file))).toEqual(['own', 'own']);

  const usual = path.join(root, 'heliotrope');
  for (const file of ['datasets/cached.jsonl', 'compiled-kernels/triton/a.so', 'market.key'])
    write(path.join(usual, file), '');
  await updateCopy(source, usual, () => {});
  expect([await removeFiles(usual, { XDG_STATE_HOME: root }), readdirSync(usual)]).toEqual([[], ['market.key']]);
});

const readPlist = (input: string): unknown => {
  const script = 'import json,plistlib,sys;print(json.dumps(plistlib.loads(sys.stdin.buffer.read())))';
  return JSON.parse(execFileSync('python3', ['-c', script], { input, encoding: 'utf8' }));
};

it('the apps for macOS state the oldest version that runs them', () => {
  const lists = Object.entries(launchersFor('macos', '1.0.0').files).filter(([name]) => name.endsWith('Info.plist'));
  const minimum = { LSMinimumSystemVersion: '14.0' };
  expect(lists.map(([, text]) => readPlist(text))).toMatchObject([minimum, minimum]);
});

it.each([0, 5])("the page replaces its earlier launchd job, and learns of launchctl's status %i", (status) => {
  // A mock: `bootout` fails if no job is loaded.
  write(path.join(root, 'launchctl'), `#!/bin/sh\necho "$@" >> "$LOG"\n[ $1 = bootout ] && exit 3\nexit ${status}\n`);
  const page = { folder: root, command: ['/node', 'main.js'], environment: {}, stopTimeoutS: 90 };
  expect(startSessionJob(page, { PATH: root, LOG: path.join(root, 'log') })).toBe(status === 0);
  const [domain, file] = [`gui/${process.getuid!()}`, path.join(root, 'org.heliotrope.page.plist')];
  expect(textOf(root, 'log')).toBe(`bootout ${domain}/org.heliotrope.page\nbootstrap ${domain} ${file}\n`);
  expect(readPlist(textOf(file))).toMatchObject({
    Label: 'org.heliotrope.page',
    RunAtLoad: true,
    ProgramArguments: ['/node', expect.any(String), expect.stringMatching(/supervisor-process/), root],
  });
});

it('names a state folder in which it cannot write', async () => {
  // Permissions would not stop root.
  mkdirSync(path.join(root, 'program.lock.sqlite'));
  await expect(withLauncherLock(root, async () => {})).rejects.toThrow(`cannot write to ${root}`);
});

it('only the named files of an archive are executable', () => {
  for (const name of ['Open it', 'data/text']) write(path.join(root, 'top', name), name);
  const [zip, tarball] = [path.join(root, 'a.zip'), path.join(root, 'a.tar.gz')];
  for (const file of [zip, tarball]) pack(path.join(root, 'top'), file, { executables: ['Open it'], level: 6 });
  const modes: [string, number][] = [];
  listSync({ file: tarball, onEntry: ({ path, mode }) => void modes.push([path, mode! & 0o777]) });
  expect(modes).toEqual([
    ['top/Open it', 0o755],
    ['top/data/text', 0o644],
  ]);
  const bytes = readFileSync(zip);
  expect(Buffer.from(unzipSync(bytes)['top/data/text']!).toString()).toBe('data/text');
  // APPNOTE.TXT 4.3.12: a central header has its system at byte 5 (3 is Unix), and that system's mode at byte 40.
  const headers = [bytes.indexOf('PK\x01\x02'), bytes.lastIndexOf('PK\x01\x02')];
  expect(headers.map((at) => [bytes[at + 5], bytes.readUInt16LE(at + 40)])).toEqual([
    [3, 0o100755],
    [3, 0o100644],
  ]);
});

it('the licenses cover every dependency, and every package that the pages import', () => {
  const { dependencies, devDependencies } = JSON.parse(textOf(ROOT, 'package.json'));
  const pages = globSync(['web/src/**/*.{ts,svelte}', 'src/island/browser/**/*.ts'], { cwd: ROOT });
  const code = pages.map((file) => textOf(ROOT, file)).join('\n');
  const imported = Object.keys(devDependencies).filter((name) =>
    new RegExp(`(from |import\\(?\\s*)'${name}['/]`).test(code),
  );
  expect(imported).toContain('svelte');
  expect(PAGE_PACKAGES).toEqual(expect.arrayContaining(imported));
  const licenses = thirdPartyLicenses();
  for (const name of [...Object.keys(dependencies), ...imported])
    expect(licenses, name).toContain(`\n${name} ${dependencies[name] ?? devDependencies[name]} (`);
  expect(licenses).toContain(textOf(ROOT, 'node_modules/svelte/LICENSE.md').trim());
});
