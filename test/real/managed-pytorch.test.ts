/**
 * The installer with the real uv, whose wheel comes from PyPI. A local server stands in for PyPI's other packages,
 * PyTorch's and AMD's indexes and uv's Python downloads, and its wheels hold a few lines each. Needs Python 3.15.
 */

import { execFileSync, spawn } from 'node:child_process';
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, globSync, readdirSync, readFileSync, realpathSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { strToU8, zipSync } from 'fflate';
import { beforeAll, describe, expect, it } from 'vitest';
import { type Build, chooseBuilds, KERNEL_PACKAGES, PACKAGES } from '../../src/ml/accelerator/install/builds.ts';
import { checkPytorch } from '../../src/ml/accelerator/install/check.ts';
import { findManaged, markInUse, pytorchFolder, recordFile } from '../../src/ml/accelerator/install/environment.ts';
import { download, listFiles } from '../../src/ml/accelerator/install/index-client.ts';
import { readIndexSettings } from '../../src/ml/accelerator/install/index-settings.ts';
import { installWithConsent, obtainPytorch } from '../../src/ml/accelerator/install/obtain.ts';
import { UV_VERSION, UV_WHEELS } from '../../src/ml/accelerator/install/uv.ts';
import { emptyHome, localIndex, requireLogin } from '../ml/accelerator/local-index.ts';

const CLI = path.resolve('src/cli/main.ts');
const [PYTHON, PYTHON_VERSION, STDLIB] = execFileSync('python3', [
  '-c',
  'import os, platform, sys; print(os.path.realpath(sys._base_executable), platform.python_version(), os.path.dirname(os.__file__), sep="\\n")',
])
  .toString()
  .split('\n') as [string, string, string];

function wheel(index: string, name: string, version: string, code = '', metadata = ''): [string, Uint8Array] {
  const info = `${name}-${version}.dist-info`;
  const files = {
    [`${name}/__init__.py`]: `__version__ = "${version}"\n${code}`,
    [`${name}/lazy.py`]: '# imported later\n',
    [`${info}/METADATA`]: `Metadata-Version: 2.1\nName: ${name}\nVersion: ${version}\n${metadata}`,
    [`${info}/WHEEL`]: 'Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n',
  };
  const record = Object.entries(files).map(
    ([file, text]) => `${file},sha256=${createHash('sha256').update(text).digest('base64url')},${text.length}\n`,
  );
  const entries = Object.entries({ ...files, [`${info}/RECORD`]: `${record.join('')}${info}/RECORD,,\n` });
  const zip = zipSync(Object.fromEntries(entries.map(([file, text]) => [file, strToU8(text)])));
  return [`/${index}/${name}-${version}-py3-none-any.whl`, zip];
}

const TENSOR = `
class ones:
    def __init__(self, *shape): pass
    def __matmul__(self, other): return self
    def sum(self): return self
    def item(self): return 8
`;

const uvWheelName = (tag: string): string => `uv-${UV_VERSION}-py3-none-${tag}.whl`;

describe.runIf(process.platform === 'linux')('the managed PyTorch install', () => {
  const [CPU, CUDA] = chooseBuilds([]).builds as [Build, Build];
  let uvWheel: [string, Uint8Array];
  let published: ReadonlyMap<string, URL>;

  beforeAll(async () => {
    const settings = readIndexSettings();
    published = new Map((await listFiles(settings.defaultIndex, 'uv', settings)).map(({ name, url }) => [name, url]));
    const name = uvWheelName(UV_WHEELS[`linux-${process.arch}`]!.tag);
    uvWheel = [`/simple/${name}`, (await download(published.get(name)!, settings)).body];
  });

  async function setUp(variables: NodeJS.ProcessEnv = {}) {
    const server = await localIndex([
      uvWheel,
      ...PACKAGES.map((pin) => pin.split('==') as [string, string]).map(([name, version]) =>
        wheel('simple', name, version, '', name === 'peft' ? 'Requires-Dist: torch\n' : ''),
      ),
      // The builds for AMD and Intel have no package named `triton`.
      ...KERNEL_PACKAGES.map((pin) => pin.split('==') as [string, string]).map(([name, version]) =>
        wheel('simple', name.replace('-', '_'), version, '', 'Requires-Dist: triton\n'),
      ),
      wheel('simple', 'torch', CUDA.version, TENSOR),
      wheel('cpu', 'torch', CPU.version, TENSOR),
      // PyTorch's indexes have old copies of other packages.
      wheel('cpu', 'numpy', '1.26.3'),
    ]);
    const environment = emptyHome({
      PATH: path.dirname(PYTHON),
      PIP_INDEX_URL: `${server.origin}/simple`,
      HELIOTROPE_TORCH_INDEX: `${server.origin}/cpu`,
      UV_PYTHON_INSTALL_MIRROR: `${server.origin}/python`,
      UV_HTTP_RETRIES: '0',
      ...variables,
    });
    const install = (builds = [CPU, CUDA]) =>
      installWithConsent(builds, { environment, say: () => {}, confirm: async () => true });
    const start = (...args: string[]) => {
      const child = spawn(process.execPath, [CLI, 'pytorch', ...args], { env: environment, detached: true });
      let output = '';
      for (const stream of [child.stdout, child.stderr]) stream.on('data', (text) => (output += text));
      return { child, output: () => output, done: once(child, 'close').then(([status]) => ({ status, output })) };
    };
    const installedVersion = async () => {
      const health = await checkPytorch(findManaged(environment)!, environment);
      return health.ok ? health.torch : health.problem;
    };
    const folders = (): string[] => readdirSync(pytorchFolder(environment)).filter((name) => /^env-|cache/.test(name));
    return { server, environment, install, start, installedVersion, folders };
  }

  it("pins PyPI's hash of uv for every platform", () => {
    for (const { tag, sha256 } of Object.values(UV_WHEELS))
      expect(published.get(uvWheelName(tag))?.hash).toBe(`#sha256=${sha256}`);
  });

  it('installs, checks, repairs and removes', async () => {
    const { environment, start, folders } = await setUp();
    const outcome = (status: number, text: string) => ({ status, output: expect.stringContaining(text) });
    expect(await start('install').done).toEqual(outcome(2, 'Pass --yes'));
    expect(await start('install', '--yes', '--cpu').done).toEqual(outcome(0, 'Installed PyTorch'));
    expect(await start('install', '--cpu').done).toEqual(outcome(0, 'is installed and works'));
    rmSync(globSync(`${pytorchFolder(environment)}/env-*/lib/*/site-packages/torch/lazy.py`)[0]!);
    expect(await start('status').done).toEqual(outcome(1, 'torch/lazy.py is missing'));
    expect(await start('repair', '--yes', '--cpu').done).toEqual(outcome(0, 'Installed PyTorch'));
    expect(JSON.parse((await start('status', '--json').done).output).pytorch.health.torch).toBe(CPU.version);
    expect(folders()).toHaveLength(1);
    expect(await start('remove').done).toEqual(outcome(0, 'Deleted'));
    expect(readdirSync(environment.HOME, { recursive: true })).toEqual(['pytorch', 'pytorch/install.lock']);
  });

  it('adds a package to the install of an earlier version, in the same environment', async () => {
    const { environment, install, start, folders } = await setUp();
    await install();
    const { installed } = findManaged(environment)!;
    const files = (): string[] => globSync(`${pytorchFolder(environment)}/env-*/lib/*/site-packages/bitsandbytes*`);
    for (const file of files()) rmSync(file, { recursive: true });
    const packages = PACKAGES.filter((pin) => !pin.startsWith('bitsandbytes'));
    writeFileSync(recordFile(environment), JSON.stringify({ ...installed, packages }));
    expect(await start('install', '--cpu').done).toEqual({
      status: 1,
      output: expect.stringContaining('lacks bitsandbytes'),
    });
    expect(files()).toEqual([]);
    await obtainPytorch([CPU], { environment, say: () => {}, confirm: async () => true, upgrades: true });
    expect(files()).not.toEqual([]);
    expect([findManaged(environment)!.installed, folders()]).toEqual([installed, [installed.folder]]);
  });

  it('installs a GPU build without the optional kernels if they fail, and adds them later', async () => {
    const { server, environment, start, installedVersion } = await setUp({ HELIOTROPE_TORCH_INDEX: '' });
    const kernels = (): string[] => globSync(`${pytorchFolder(environment)}/env-*/lib/*/site-packages/fla`);
    server.intercept = (request, response) =>
      request.url!.includes('fla-core') && Boolean(response.writeHead(404).end());
    const said: string[] = [];
    await installWithConsent([CUDA], { environment, say: (each) => said.push(each), confirm: async () => true });
    expect(said.join('\n')).toMatch(/Could not install the optional GPU kernels.*Training works without them/);
    expect([await installedVersion(), kernels()]).toEqual([CUDA.version, []]);
    server.intercept = () => false;
    expect(await start('install').done).toEqual({ status: 0, output: expect.stringContaining('lacks optional') });
    expect(await start('install', '--yes').done).toEqual({ status: 0, output: expect.stringContaining('Installed') });
    expect(kernels()).toHaveLength(1);
    expect((await start('install').done).output).not.toContain('lacks');
  });

  it("installs PyPI's build when PyTorch's index is down, whatever uv's other variables say", async () => {
    const { server, install, installedVersion } = await setUp({
      HELIOTROPE_TORCH_INDEX: '',
      UV_PYTHON: '3.8',
      UV_CONSTRAINT: 'missing.txt',
    });
    server.intercept = (request) => request.url!.startsWith('/cpu') && Boolean(request.socket.destroy());
    await install([{ ...CPU, index: `${server.origin}/cpu` }, CUDA]);
    expect(await installedVersion()).toBe(CUDA.version);
  });

  it('does not take a CPU build from an extra index in place of the CUDA build', async () => {
    const { server, environment, install, installedVersion } = await setUp({ HELIOTROPE_TORCH_INDEX: '' });
    server.files.set(...wheel('simple', 'torch', CPU.version, TENSOR));
    environment.PIP_EXTRA_INDEX_URL = `${server.origin}/cpu`;
    await install([CUDA]);
    expect(await installedVersion()).toBe(CUDA.version);
  });

  it("installs the kernels for an AMD card's target", async () => {
    const { server, environment, install } = await setUp();
    const chosen = chooseBuilds([{ vendor: 'amd', name: 'RX 9070', gfxTarget: 'gfx1201', integrated: false }]);
    // A version for which this machine's Python suits.
    const builds = chosen.builds.map((build) => ({ ...build, version: '9.0+rocm' }));
    const extra =
      'Provides-Extra: device-gfx1201\nRequires-Dist: amd-torch-device-gfx1201; extra == "device-gfx1201"\n';
    server.files.set(...wheel('cpu', 'torch', builds[0]!.version, TENSOR, `${extra}Requires-Dist: safetensors\n`));
    server.files.set(...wheel('cpu', 'amd_torch_device_gfx1201', builds[0]!.version));
    // An index in an S3 bucket answers 403 for a package that it does not have.
    server.intercept = ({ url }, response) => url === '/cpu/safetensors/' && Boolean(response.writeHead(403).end());
    await install([...builds]);
    expect(globSync(`${pytorchFolder(environment)}/env-*/lib/*/site-packages/amd_torch_device_gfx1201`)).toHaveLength(
      1,
    );
  });

  it('uses a private index from uv.toml, and neither prints nor stores its password', async () => {
    const { server, environment, install } = await setUp({ HELIOTROPE_TORCH_INDEX: '', PIP_INDEX_URL: '' });
    requireLogin(server, 'me:s3cret');
    environment.UV_CONFIG_FILE = path.join(environment.HOME, 'config.toml');
    delete environment.UV_NO_CONFIG;
    const url = `${server.origin.replace('//', '//me:s3cret@')}/simple`;
    writeFileSync(environment.UV_CONFIG_FILE, `[[index]]\nurl = "${url}"\ndefault = true\n`);
    const { intercept } = server;
    server.intercept = (request, response) =>
      request.url!.includes('peft') ? Boolean(response.writeHead(500).end()) : intercept(request, response);
    await expect(install([CUDA])).rejects.toThrow(/^(?!.*s3cret)Could not install the packages.*peft.*500/s);
    server.intercept = intercept;
    await install([CUDA]);
    const files = readdirSync(pytorchFolder(environment), { recursive: true, withFileTypes: true });
    const hasPassword = files.filter(
      (file) => file.isFile() && readFileSync(path.join(file.parentPath, file.name)).includes('s3cret'),
    );
    expect(hasPassword).toEqual([]);
  });

  it("sends uv's requests through the proxy too", async () => {
    // Requests to this machine use a proxy only if NO_PROXY is set and empty.
    const { server, environment, install, installedVersion } = await setUp({ NO_PROXY: '' });
    const proxy = await localIndex(server.files);
    environment.PIP_PROXY = proxy.origin;
    await install();
    expect([await installedVersion(), server.requests.length]).toEqual([CPU.version, 0]);
  });

  it.each(['SIGINT', 'SIGKILL'] as const)('continues after %s without downloading PyTorch again', async (signal) => {
    const { server, environment, start, install, folders } = await setUp();
    server.intercept = ({ url }) => url!.includes('peft-');
    const { child, done } = start('install', '--yes', '--cpu');
    await expect.poll(() => server.requests.some(({ url }) => url!.includes('peft-')), { timeout: 90_000 }).toBe(true);
    process.kill(signal === 'SIGKILL' ? -child.pid! : child.pid!, signal);
    expect((await done).status).toBe(signal === 'SIGINT' ? 130 : null);
    expect(findManaged(environment)).toBeUndefined();
    server.intercept = () => false;
    server.requests.length = 0;
    await install();
    expect(server.requests.map(({ url }) => url).filter((url) => /\/(torch|uv)-/.test(url!))).toEqual([]);
    expect(folders()).toEqual([findManaged(environment)!.installed.folder]);
  });

  it('installs once when two processes start together', async () => {
    const { server, start, folders } = await setUp();
    const both = [start('install', '--yes', '--cpu'), start('install', '--yes', '--cpu')];
    // Hold the first process in its download until the second one waits.
    server.intercept = (request, response) => {
      if (!request.url!.includes('/uv-')) return false;
      const isWaiting = (): boolean => both.some(({ output }) => output().includes('Waiting for another'));
      const timer = setInterval(() => isWaiting() && !response.writableEnded && response.end(uvWheel[1]), 50);
      response.on('close', () => clearInterval(timer));
      return true;
    };
    const outcomes = await Promise.all(both.map(({ done }) => done));
    expect(outcomes.map(({ status }) => status)).toEqual([0, 0]);
    expect(outcomes.filter(({ output }) => output.includes('Installed PyTorch'))).toHaveLength(1);
    expect(folders()).toHaveLength(1);
  });

  it('keeps the old install if the new one fails, and its files while an island uses them', async () => {
    const { server, environment, install, installedVersion } = await setUp();
    await install();
    const old = findManaged(environment)!;
    server.files.set(...wheel('cpu', 'torch', '9.0', 'raise OSError("libcudnn.so.9: cannot open")'));
    server.files.set(...wheel('cpu', 'torch', '9.1', TENSOR));
    await expect(install([{ ...CPU, version: '9.0' }])).rejects.toThrow('does not work: OSError: libcudnn.so.9');
    expect(await installedVersion()).toBe(CPU.version);
    const release = markInUse(old);
    await install([{ ...CPU, version: '9.1' }]);
    expect([await installedVersion(), existsSync(old.python)]).toEqual(['9.1', true]);
    release();
  });

  it('explains a failed Python download', async () => {
    const { server, install } = await setUp({ PATH: '' });
    await expect(install()).rejects.toThrow(/Could not download Python: .*404.*UV_PYTHON_INSTALL_MIRROR/);
    expect(server.requests.at(-1)!.url).toMatch(/^\/python\/\d+\/cpython-3\.15\./);
    server.files.set(...wheel('cpu', 'torch', '2.14.1', TENSOR));
    await expect(install([{ ...CPU, version: '2.14.1' }])).rejects.toThrow('Install Python 3.14');
    expect(server.requests.at(-1)!.url).toMatch(/^\/python\/\d+\/cpython-3\.14\./);
  });

  it('downloads a Python on a machine that has none', async () => {
    const { server, environment, install } = await setUp({ PATH: '' });
    // This machine's Python, in the layout of python-build-standalone.
    const [major, minor, patch] = PYTHON_VERSION.split('.').map(Number);
    const name = `python${major}.${minor}`;
    const archive = path.join(environment.HOME, 'python.tar.gz');
    execFileSync(PYTHON, [
      '-c',
      `import sys, tarfile
skip = lambda entry: None if entry.name.split("/")[-1] in ("site-packages", "test", "__pycache__", "config-${major}.${minor}-x86_64-linux-gnu") else entry
with tarfile.open(sys.argv[1], "w:gz", compresslevel=0, dereference=True) as tar:
    tar.add(sys.argv[2], "python/bin/${name}")
    tar.add(sys.argv[3], "python/lib/${name}", filter=skip)`,
      ...[archive, PYTHON, STDLIB],
    ]);
    const content = readFileSync(archive);
    const family = process.arch === 'x64' ? 'x86_64' : 'aarch64';
    const downloads = {
      [`cpython-${PYTHON_VERSION}-linux-${family}-gnu`]: {
        ...{ name: 'cpython', arch: { family, variant: null }, os: 'linux', libc: 'gnu', variant: null },
        ...{ major, minor, patch, prerelease: '', url: `${server.origin}/python.tar.gz` },
        sha256: createHash('sha256').update(content).digest('hex'),
      },
    };
    server.files.set('/python.tar.gz', content).set('/downloads.json', strToU8(JSON.stringify(downloads)));
    environment.UV_PYTHON_DOWNLOADS_JSON_URL = `${server.origin}/downloads.json`;
    delete environment.UV_PYTHON_INSTALL_MIRROR;
    await install();
    expect(realpathSync(findManaged(environment)!.python)).toContain(path.join(pytorchFolder(environment), 'python'));
  });
});
