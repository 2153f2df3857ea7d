import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  realpathSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { nodePackage } from '../../bin/runtime.mjs';
import { expectApiExamples, expectFurtherApiExamples } from '../install/api-examples.ts';
import {
  commitSources,
  copySources,
  diskBytes,
  expectTraining,
  filesIn,
  INSTALL_TIMEOUT_MS,
  MAX_INSTALL_BYTES,
  output,
  ROOT,
  userEnvironment,
} from '../install/installed-copy.ts';

/** Installation methods and Node/npm versions that test/install/install.test.ts does not cover. */

const folder = realpathSync(mkdtempSync(path.join(tmpdir(), 'heliotrope-installs-')));
const repository = path.join(folder, 'repository');
const NPM_INSTALL = ['npm', 'install', '--prefer-offline', '--no-audit'];
const SHORT_RUN = ['train', 'examples/table.yaml', '--islands', '1'];
let gitUrl = '';
let tarball: Promise<string> | undefined;

beforeAll(() => {
  gitUrl = commitSources(repository);
}, INSTALL_TIMEOUT_MS);
afterAll(() => rmSync(folder, { recursive: true, force: true }), INSTALL_TIMEOUT_MS);

/** Made by `npm pack` in a fresh clone. */
function packed(): Promise<string> {
  tarball ??= output(['npm', 'pack', '--silent'], repository, userEnvironment(folder)).then((name) =>
    path.join(repository, name),
  );
  return tarball;
}

/** A new folder, and an environment with these major versions of Node and npm from the registry. */
async function machineWith(node: number, npm: number): Promise<{ home: string; env: NodeJS.ProcessEnv }> {
  const home = mkdtempSync(path.join(folder, 'machine-'));
  const tools = path.join(home, 'tools');
  const packages = [`${nodePackage(process.platform, process.arch)}@${node}`, `npm@${npm}`];
  await output([...NPM_INSTALL, '--prefix', tools, ...packages], home, userEnvironment(home));
  const env = userEnvironment(home, [path.join(tools, 'node_modules/.bin')]);
  expect(await output(['node', '--version'], home, env)).toMatch(`v${node}.`);
  expect(await output(['npm', '--version'], home, env)).toMatch(new RegExp(`^${npm}\\.`));
  return { home, env };
}

/** @returns the folder that was installed into, and the command */
async function install(source: string, flags: readonly string[], home: string, env: NodeJS.ProcessEnv) {
  const target = path.join(home, 'target');
  const isGlobal = flags.includes('--global');
  mkdirSync(target);
  if (!isGlobal) writeFileSync(path.join(target, 'package.json'), '{}');
  await output([...NPM_INSTALL, ...flags, ...(isGlobal ? ['--prefix', target] : []), source], target, env);
  return { target, heliotrope: path.join(target, isGlobal ? 'bin' : 'node_modules/.bin', 'heliotrope') };
}

describe('an installed copy trains and shows its dashboard', { timeout: INSTALL_TIMEOUT_MS }, () => {
  it.each([
    { source: 'git URL', flags: [], node: 20, npm: 10, args: SHORT_RUN },
    { source: 'git URL', flags: ['--global'], node: 24, npm: 10, args: SHORT_RUN },
    { source: 'git URL', flags: ['--global', '--allow-git=all'], node: 26, npm: 12, args: SHORT_RUN },
    { source: 'tarball', flags: ['--global'], node: 20, npm: 10, args: ['quickstart', '--steps', '40'] },
    { source: 'tarball', flags: ['--global', '--ignore-scripts'], node: 20, npm: 11, args: SHORT_RUN },
    { source: 'tarball', flags: ['--global'], node: 26, npm: 12, args: SHORT_RUN },
  ])('from a $source with $flags on Node $node and npm $npm', async ({ source, flags, node, npm, args }) => {
    const { home, env } = await machineWith(node, npm);
    const { target, heliotrope } = await install(source === 'tarball' ? await packed() : gitUrl, flags, home, env);
    await expectTraining([heliotrope, ...args], path.join(home, 'empty'), env);
    expect(diskBytes(target)).toBeLessThan(MAX_INSTALL_BYTES);
    expect(filesIn(target).some((file) => file.endsWith('/bin/node'))).toBe(node < 26);
  });
});

it('installs into a project on Node 26, without another Node', { timeout: INSTALL_TIMEOUT_MS }, async () => {
  const home = mkdtempSync(path.join(folder, 'machine-'));
  const env = userEnvironment(home, [path.dirname(process.execPath)]);
  const { target, heliotrope } = await install(await packed(), [], home, env);
  expect(diskBytes(target)).toBeLessThan(MAX_INSTALL_BYTES);
  expect(filesIn(target).filter((file) => file.endsWith('bin/node'))).toEqual([]);

  const data = path.join(home, 'data');
  await output([heliotrope, 'init', path.join(target, 'node_modules/heliotrope/data/iris')], data, env);
  await expectTraining([heliotrope, 'train', 'run.yaml'], data, env);
  await expectApiExamples(target, env);
  await expectFurtherApiExamples(target, env);
});

it('pip installs the Python package from an installed copy', { timeout: INSTALL_TIMEOUT_MS }, async () => {
  const home = mkdtempSync(path.join(folder, 'machine-'));
  const env = userEnvironment(home);
  const { target, heliotrope } = await install(await packed(), [], home, env);
  // The build backend, Hatchling, leaves out what a .gitignore above the package lists.
  writeFileSync(path.join(target, '.gitignore'), 'node_modules/\n');
  await output(['python3', '-m', 'venv', 'venv'], home, env);
  await output(['venv/bin/pip', 'install', await output([heliotrope, 'path', 'python'], home, env)], home, env);
  expect(await output(['venv/bin/heliotrope-island', '--help'], home, env)).toContain('join');
});

/** The names, layout and output are those of scripts/build/offline.mjs in version 0.5.0. */
it('`npm run offline` packs the command, the library and Node', { timeout: INSTALL_TIMEOUT_MS }, async () => {
  const builder = mkdtempSync(path.join(folder, 'machine-'));
  const [clone, out] = [path.join(builder, 'clone'), path.join(builder, 'new folder')];
  const manifest = JSON.parse(readFileSync(path.join(ROOT, 'package.json'), 'utf8'));
  const platform = `${process.platform}-${process.arch}`;
  const name = `heliotrope-${manifest.version}-${platform}`;
  copySources(clone);
  // A read-only install has left ONNX Runtime in this user's cache.
  const cached = `cache/heliotrope/runtime/${platform}/onnxruntime-${manifest.devDependencies['onnxruntime-node']}`;
  mkdirSync(path.join(builder, cached, 'node_modules/onnxruntime-node'), { recursive: true });
  const printed = await output(['npm', 'run', '--silent', 'offline', out], clone, userEnvironment(builder));
  const archive = path.join(out, `${name}.tar.gz`);
  const [checksum] = (await output(['sha256sum', archive], out, process.env)).split(' ');
  expect(printed).toBe(`${archive}\nSHA-256 ${checksum}`);
  expect(readdirSync(out).sort()).toEqual([`${name}.tar.gz`, `${name}.tar.gz.sha256`]);
  await output(['sha256sum', '--check', '--strict', `${name}.tar.gz.sha256`], out, process.env);

  const home = mkdtempSync(path.join(folder, 'machine-'));
  const unpacked = path.join(home, name);
  await output(['tar', '-xzf', archive], home, process.env);
  const files = ['src/index.ts', 'dist/index.d.ts', 'docs/start/install.md', 'python/pyproject.toml'];
  expect(files.filter((file) => !existsSync(path.join(unpacked, file)))).toEqual([]);
  const offline = { npm_config_offline: 'true', npm_config_cache: path.join(home, 'empty-cache') };
  const env = { ...userEnvironment(home, [path.join(unpacked, 'node_modules/node/bin')]), ...offline };
  await expectTraining([path.join(unpacked, 'heliotrope'), ...SHORT_RUN], path.join(home, 'empty'), env);
  mkdirSync(path.join(home, 'project/node_modules'), { recursive: true });
  symlinkSync(unpacked, path.join(home, 'project/node_modules/heliotrope'));
  await expectApiExamples(path.join(home, 'project'), env);
});
