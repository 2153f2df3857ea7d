/** Everything before uv runs. `test/real/managed-pytorch.test.ts` covers the rest. */

import { existsSync, linkSync, readdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { PassThrough } from 'node:stream';
import { describe, expect, it, vi } from 'vitest';
import { askYesNo } from '../../../src/cli/common/confirm.ts';
import { checkEngines } from '../../../src/cli/doctor/engine-findings.ts';
import { type Build, chooseBuilds, maxPythonFor } from '../../../src/ml/accelerator/install/builds.ts';
import { checkPytorch } from '../../../src/ml/accelerator/install/check.ts';
import {
  findManaged,
  markInUse,
  pythonIn,
  pytorchFolder,
  recordFile,
} from '../../../src/ml/accelerator/install/environment.ts';
import { download } from '../../../src/ml/accelerator/install/index-client.ts';
import { readIndexSettings } from '../../../src/ml/accelerator/install/index-settings.ts';
import { removePytorch, suitablePython } from '../../../src/ml/accelerator/install/install.ts';
import { obtainPytorch } from '../../../src/ml/accelerator/install/obtain.ts';
import { describePlan, planInstall } from '../../../src/ml/accelerator/install/plan.ts';
import { UV_VERSION, UV_WHEELS } from '../../../src/ml/accelerator/install/uv.ts';
import { writeFileAtomic } from '../../../src/util/files.ts';
import { emptyHome, localIndex, requireLogin } from './local-index.ts';
import { recordedMachine } from './recorded-machine.ts';

const [CPU, CUDA] = chooseBuilds([], { platform: 'linux', arch: 'x64', release: '6.8', glibc: '2.36' }).builds as [
  Build,
  Build,
];
const CONTENT = Buffer.from('not a wheel');
const say = (): void => {};
const yes = async (): Promise<boolean> => true;

/** A local PyPI and a local PyTorch index, with the builds for a Linux CPU. */
async function setUp() {
  const pypi = await localIndex([[`/simple/torch-${CUDA.version}-cp313-cp313-manylinux_2_28_x86_64.whl`, CONTENT]]);
  const own = await localIndex([[`/cpu/torch-${CPU.version}-cp313-cp313-manylinux_2_28_x86_64.whl`, CONTENT]]);
  const environment = emptyHome({ PIP_INDEX_URL: `${pypi.origin}/simple` });
  return { pypi, own, environment, builds: [{ ...CPU, diskBytes: 1, index: `${own.origin}/cpu` }, CUDA] };
}

function pretendInstalled(environment: NodeJS.ProcessEnv, build: Build): string {
  const python = pythonIn(path.join(pytorchFolder(environment), 'env-abc123'));
  writeFileAtomic(python, '');
  writeFileAtomic(recordFile(environment), JSON.stringify({ folder: 'env-abc123', build, packages: [] }));
  return python;
}

it.each([
  ['3.13.5', false],
  ['3.14', true],
  ['3.15.1', true],
])('an install with Python %s can be used: %s', async (version, isUsable) => {
  const environment = emptyHome();
  const python = pretendInstalled(environment, CPU);
  writeFileSync(path.join(python, '../../pyvenv.cfg'), `home = /usr/bin\nuv = 0.13.15\nversion_info = ${version}\n`);
  expect(findManaged(environment) !== undefined).toBe(isUsable);
  expect(await obtainPytorch([CPU], { environment, say: () => {} })).toMatchObject(
    isUsable ? { kind: 'ready' } : { reason: expect.stringContaining('has a Python older than 3.14') },
  );
});

it('doctor fails an install whose Python is too old, and names the remedy', async () => {
  const environment = emptyHome();
  writeFileSync(path.join(pretendInstalled(environment, CPU), '../../pyvenv.cfg'), 'version_info = 3.13.5\n');
  const { findings } = await checkEngines(environment, AbortSignal.abort());
  expect(findings.find(({ name }) => name === 'PyTorch')).toMatchObject({
    ok: false,
    found: expect.stringContaining('older than 3.14'),
    fix: expect.stringContaining('heliotrope pytorch install'),
  });
});

describe('the plan', () => {
  it("prefers the build of PyTorch's own index", async () => {
    const { own, environment, builds } = await setUp();
    expect(describePlan(await planInstall(builds, { environment }))).toMatch(
      new RegExp(`^PyTorch \\S+ \\(CPU\\) is a download of about 300 MB from ${new URL(own.origin).host}`),
    );
  });

  it("falls back to PyPI's build, and states the reason and the new size", async () => {
    const { own, environment, builds } = await setUp();
    own.intercept = (request) => Boolean(request.socket.destroy());
    expect(describePlan(await planInstall(builds, { environment }))).toMatch(
      /\/cpu is unreachable \(.+\)\. PyTorch \S+ \(CUDA 13.2\) is a download of about 3.20 GB/,
    );
    await expect(planInstall(builds.slice(0, 1), { environment })).rejects.toMatchObject({ code: 'HELIO-2006' });
  });

  it('uses only the index that the user names', async () => {
    const { pypi, own, environment, builds } = await setUp();
    const named = { ...environment, HELIOTROPE_TORCH_INDEX: `${pypi.origin}/simple/` };
    expect((await planInstall(builds, { environment: named })).build).toBe(CUDA);
    named.HELIOTROPE_TORCH_INDEX = `${pypi.origin}/typo`;
    await expect(planInstall(builds, { environment: named })).rejects.toThrow('/typo does not have torch');
    expect(own.requests).toEqual([]);
  });

  it('skips an extra index that is down', async () => {
    const { environment, builds } = await setUp();
    const down = await localIndex();
    down.intercept = (_, response) => Boolean(response.writeHead(503).end());
    const plan = await planInstall(builds, { environment: { ...environment, PIP_EXTRA_INDEX_URL: down.origin } });
    expect(plan.settings.extraIndexes).toEqual([]);
  });

  it('logs in by URL or .netrc, and never prints the password', async () => {
    const { pypi, environment } = await setUp();
    requireLogin(pypi, 'me:s3cr@t');
    const login = (password: string) => ({
      environment: { ...environment, PIP_INDEX_URL: `${pypi.origin.replace('//', `//me:${password}@`)}/simple` },
    });
    expect(describePlan(await planInstall([CUDA], login('s3cr%40t')))).not.toContain('s3cr');
    await expect(planInstall([CUDA], login('s3cr'))).rejects.toThrow(/^(?!.*s3cr).*HTTP 401/);
    writeFileSync(
      path.join(environment.HOME, '.netrc'),
      'machine other login a password b\nmachine 127.0.0.1\n login me\n password s3cr@t\n',
    );
    expect((await planInstall([CUDA], { environment })).build).toBe(CUDA);
  });
});

describe('a download', () => {
  const settings = (environment: NodeJS.ProcessEnv) => readIndexSettings(recordedMachine({ environment }));

  it('does not send credentials to the host of a redirect', async () => {
    const [index, storage] = [await localIndex(), await localIndex([['/file', CONTENT]])];
    index.intercept = (_, response) => Boolean(response.writeHead(302, { location: `${storage.origin}/file` }).end());
    expect((await download(new URL(index.origin.replace('//', '//me:secret@')), settings({}))).body).toEqual(CONTENT);
    expect([index, storage].map(({ requests }) => requests[0]!.headers.authorization)).toEqual([
      `Basic ${btoa('me:secret')}`,
      undefined,
    ]);
  });

  it('goes through the proxy, except to hosts in NO_PROXY', async () => {
    const [proxy, index] = [await localIndex([['/file', CONTENT]]), await localIndex([['/file', CONTENT]])];
    const url = new URL(`${index.origin}/file`);
    await download(url, settings({ HTTP_PROXY: proxy.origin, no_proxy: '' }));
    expect([proxy.requests.map((request) => request.url), index.requests.length]).toEqual([[url.href], 0]);
    await download(url, settings({ HTTP_PROXY: proxy.origin, no_proxy: 'example.org, 127.0.0.1' }));
    expect([proxy.requests.length, index.requests.length]).toEqual([1, 1]);
  });
});

describe('obtaining PyTorch', () => {
  it('contacts nothing without a way to ask', async () => {
    const { pypi, own, environment, builds } = await setUp();
    expect(await obtainPytorch(builds, { environment, say })).toEqual({
      kind: 'unavailable',
      reason: expect.stringMatching(/about 300 MB.*--yes/),
    });
    expect([...pypi.requests, ...own.requests]).toEqual([]);
  });

  it('writes nothing if the user declines', async () => {
    const { environment, builds } = await setUp();
    expect((await obtainPytorch(builds, { environment, say, confirm: async () => false })).kind).toBe('unavailable');
    expect(readdirSync(environment.HOME)).toEqual([]);
  });

  it('checks the disk before it asks', async () => {
    const { environment } = await setUp();
    const confirm = vi.fn(yes);
    await expect(obtainPytorch([{ ...CUDA, diskBytes: 9e17 }], { environment, say, confirm })).rejects.toMatchObject({
      code: 'HELIO-3002',
    });
    expect(confirm).not.toHaveBeenCalled();
  });

  it('refuses a uv wheel with another hash', async () => {
    const { pypi, environment, builds } = await setUp();
    const { tag } = UV_WHEELS[`${process.platform}-${process.arch}`]!;
    pypi.files.set(`/simple/uv-${UV_VERSION}-py3-none-${tag}.whl`, CONTENT);
    await expect(obtainPytorch(builds, { environment, say, confirm: yes })).rejects.toThrow('pinned SHA-256');
    expect(readdirSync(pytorchFolder(environment))).toEqual(['install.lock']);
  });

  it("uses a GPU build on the CPU but not the reverse, and prefers the user's Python", async () => {
    const environment = emptyHome({});
    pretendInstalled(environment, CPU);
    expect((await obtainPytorch([CUDA], { environment, say })).kind).toBe('unavailable');
    const python = pretendInstalled(environment, CUDA);
    expect(await obtainPytorch([CPU], { environment, say })).toMatchObject({ pytorch: { python } });
    expect(await obtainPytorch([CUDA], { environment: { ...environment, HELIOTROPE_PYTHON: 'mine' }, say })).toEqual({
      kind: 'ready',
      pytorch: { source: 'own', python: 'mine' },
    });
  });
});

it('removes an install only when no island uses it, and keeps files that are not its own', async () => {
  const environment = emptyHome({});
  const python = pretendInstalled(environment, CPU);
  writeFileAtomic(path.join(pytorchFolder(environment), 'notes.txt'), 'mine');
  const release = markInUse(findManaged(environment)!);
  await expect(removePytorch({ environment, say })).rejects.toThrow(`Process ${process.pid} is using`);
  expect(existsSync(python)).toBe(true);
  release();
  await removePytorch({ environment, say });
  expect(readdirSync(pytorchFolder(environment)).sort()).toEqual(['install.lock', 'notes.txt']);
});

it("counts the hard links in uv's cache once", async () => {
  const environment = emptyHome({});
  const cache = path.join(pytorchFolder(environment), 'cache');
  writeFileAtomic(path.join(cache, 'file'), 'x'.repeat(5_000));
  linkSync(path.join(cache, 'file'), path.join(cache, 'link'));
  expect(await removePytorch({ environment, say })).toBe(5_000);
});

it('names a damaged lock file', async () => {
  const environment = emptyHome({});
  const file = path.join(pytorchFolder(environment), 'install.lock');
  writeFileAtomic(file, 'x'.repeat(5_000));
  await expect(removePytorch({ environment, say })).rejects.toThrow(`${file} is damaged`);
});

it('reports a folder that is given as the interpreter', async () => {
  const python = import.meta.dirname;
  expect(await checkPytorch({ python, source: 'own' }, {})).toEqual({
    ok: false,
    problem: `${python} is not an executable file`,
  });
});

it('takes only a native, released CPython that every build supports', () => {
  const python = (version: string, more: object = {}): object => ({
    path: version,
    version,
    implementation: 'cpython',
    variant: 'default',
    arch: 'aarch64',
    ...more,
  });
  const unsuitable = [
    python('3.15.3'),
    python('3.14.0rc1'),
    python('3.14.11', { variant: 'freethreaded' }),
    python('3.14.9', { arch: 'x86_64' }),
    python('3.14.8', { implementation: 'pypy' }),
    python('3.13.18'),
  ];
  expect(suitablePython(JSON.stringify(unsuitable), 'arm64')).toBeUndefined();
  expect(suitablePython(JSON.stringify([...unsuitable, python('3.14.2')]), 'arm64')).toBe('3.14.2');
  const forTorch = (version: string) => suitablePython(JSON.stringify(unsuitable), 'arm64', maxPythonFor({ version }));
  expect(['2.15.0+xpu', '3.0.0', '2.14.1+cu126'].map(forTorch)).toEqual(['3.15.3', '3.15.3', undefined]);

  const prefix = emptyHome().HELIOTROPE_HOME!;
  const installed = ['3.15', '3.14'].map((minor) => python(`${minor}.1`, { path: path.join(prefix, 'bin', minor) }));
  expect(suitablePython(JSON.stringify(installed), 'arm64', 15)).toBe(installed[0]!.path);
  writeFileAtomic(path.join(prefix, 'include/python3.14/Python.h'), '');
  expect(suitablePython(JSON.stringify(installed), 'arm64', 15)).toBe(installed[1]!.path);
});

it.each([
  ['\n', true],
  ['Yes\n', true],
  ['n\n', false],
  ['later\n', false],
  ['', false],
])('takes the answer %j as %s', async (typed, answer) => {
  expect(await askYesNo('Download?', new PassThrough().end(typed), new PassThrough())).toBe(answer);
});

it('takes an empty answer as no if that is the default', async () => {
  const ask = (typed: string) => askYesNo('Delete?', new PassThrough().end(typed), new PassThrough(), false);
  expect([await ask('\n'), await ask('y\n')]).toEqual([false, true]);
});
