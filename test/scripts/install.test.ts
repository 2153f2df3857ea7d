/** The installers run against stand-ins for apt-get, sudo and uv that record their arguments. */
import { spawnSync } from 'node:child_process';
import {
  appendFileSync,
  cpSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { UV_VERSION } from '../../src/ml/accelerator/install/uv.ts';

const ROOT = path.resolve(import.meta.dirname, '../..');
let folder: string;
const at = (file: string): string => path.join(folder, file);
const calls = (): string[] => readFileSync(at('calls'), 'utf8').split('\n').slice(0, -1);

function program(file: string, body = `echo "$*" >> '${at('calls')}'; exit \${STATUS:-0}`): void {
  mkdirSync(path.dirname(at(file)), { recursive: true });
  writeFileSync(at(file), `#!/bin/sh\n${body}\n`, { mode: 0o755 });
}

/** @param typed the user's answer; if given, the code runs on a terminal */
function execute(code: string, env: NodeJS.ProcessEnv = {}, typed?: string): string {
  writeFileSync(at('main.mjs'), code);
  const options = { cwd: folder, env: { PATH: `${at('bin')}:/usr/bin:/bin`, ...env }, encoding: 'utf8' } as const;
  return typed === undefined
    ? spawnSync(process.execPath, ['main.mjs'], options).stdout
    : spawnSync('script', ['-qc', `'${process.execPath}' main.mjs`, '/dev/null'], { ...options, input: typed }).stdout;
}

beforeEach(() => {
  folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-installers-'));
  for (const file of ['scripts/install', 'python/pyproject.toml'])
    cpSync(path.join(ROOT, file), at(file), { recursive: true });
  writeFileSync(at('calls'), '');
  program('bin/apt-get');
  program('bin/sudo', 'exec "$@"');
});
afterEach(() => rmSync(folder, { recursive: true }));

describe.runIf(process.platform === 'linux')('a system package', () => {
  const INSTALL = "(await import('./scripts/install/debian.mjs')).installPackage('hello', 'a test');";
  const APT_INSTALL = '-qq --yes install --no-install-recommends hello';

  it.each<[string, NodeJS.ProcessEnv, string?]>([
    ['CI=true', { CI: 'true' }],
    ['the setting', { HELIOTROPE_INSTALL_PACKAGES: '1' }],
    ['a yes on the terminal', {}, 'y\n'],
  ])('is installed after %s', (_, env, typed) => {
    execute(INSTALL, env, typed);
    expect(calls()).toEqual(['--version', APT_INSTALL]);
  });

  it('is installed after an update, if the package lists are missing or outdated', () => {
    program('bin/apt-get', `echo "$*" >> calls; [ "$1" = --version ] || grep -q update calls`);
    execute(INSTALL, { CI: 'true' });
    expect(calls()).toEqual(['--version', APT_INSTALL, '-qq --yes update', APT_INSTALL]);
  });

  it.each<[string, NodeJS.ProcessEnv, string?]>([
    ['without a terminal', {}],
    ['after Enter on the terminal', {}, '\n'],
    ['if the setting forbids it, even in CI', { CI: 'true', HELIOTROPE_INSTALL_PACKAGES: '0' }],
  ])('is not installed %s, and the command is printed', (_, env, typed) => {
    expect(execute(INSTALL, env, typed)).toMatch(/not installed. Run `(sudo )?apt-get install .*hello`/);
    expect(calls()).toEqual(['--version']);
  });
});

it.runIf(process.platform === 'linux').each([
  ['an optimized Python', { isOptimized: true }, {}, 'python3'],
  ['one that is not optimized', {}, {}, 'distributed'],
  ['a newer one', { minor: 13 }, {}, 'python3'],
  ['the only one with headers', {}, { hasHeaders: false }, 'python3'],
])('chooses the base of the environment, given %s on the PATH', (_, own, other, chosen) => {
  const build = { minor: 11, isOptimized: false, hasHeaders: true };
  program('bin/python3', `echo '${JSON.stringify({ ...build, ...own })}'`);
  program('bin/distributed', `echo '${JSON.stringify({ ...build, ...other })}'`);
  const code = "console.log((await import('./scripts/install/python.mjs')).basePython('distributed'));";
  expect(execute(code).trim()).toBe(chosen);
});

describe.runIf(process.platform === 'linux')('Python packages', () => {
  beforeEach(() => {
    for (const name of ['python', 'pip']) program(`.heliotrope/python/bin/${name}`);
    program(`.heliotrope/uv/pytorch/uv-${UV_VERSION}/uv`);
    symlinkSync(path.join(ROOT, 'src'), at('src'));
  });

  const runsUv = (extras: string[], packages: string[], env = {}): boolean => {
    const before = calls().length;
    execute(`(await import('./scripts/install/python.mjs')).preparePython(...${JSON.stringify([extras, packages])});`, {
      NODE_COMPILE_CACHE: process.env.NODE_COMPILE_CACHE,
      ...env,
    });
    return calls().length > before;
  };

  it('are installed only for new requirements, a changed project or after a failure', () => {
    expect(runsUv(['torch'], ['a==1'], { STATUS: '1' })).toBe(true);
    expect(runsUv(['torch'], ['a==1'])).toBe(true);
    expect(runsUv([], ['b'])).toBe(true);
    expect(runsUv(['torch'], ['a==1', 'b'])).toBe(false);
    expect([runsUv([], ['a==2']), runsUv([], ['a==1']), runsUv(['hf'], [])]).toEqual([true, true, true]);
    appendFileSync(at('python/pyproject.toml'), '# changed\n');
    expect(runsUv([], [])).toBe(true);
  });

  it('are compiled in advance only if Python may not cache bytecode', () => {
    runsUv([], ['a']);
    runsUv([], ['b'], { PYTHONDONTWRITEBYTECODE: '1' });
    expect(calls().map((call) => call.includes('--compile-bytecode'))).toEqual([false, true]);
  });
});
