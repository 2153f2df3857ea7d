import { globSync, mkdtempSync, readFileSync, realpathSync, rmSync } from 'node:fs';
import { findPackageJSON } from 'node:module';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { IS_SOAK } from '../soak.ts';
import { expectApiExamples, expectApiTypes, expectFurtherApiExamples } from './api-examples.ts';
import {
  commitSources,
  diskBytes,
  expectTraining,
  filesIn,
  INSTALL_TIMEOUT_MS,
  MAX_INSTALL_BYTES,
  output,
  ROOT,
  userEnvironment,
} from './installed-copy.ts';
import { unpackInto } from './unpacked-copy.ts';

/**
 * The package is built and installed once: from its tarball with this checkout's dependencies, and in the soak from a
 * git URL. test/real/install.test.ts has the other combinations.
 */

const folder = realpathSync(mkdtempSync(path.join(tmpdir(), 'heliotrope-install-')));
const env = userEnvironment(folder);
const prefix = path.join(folder, 'global');
const installed = path.join(prefix, 'lib/node_modules/heliotrope');
const NPM_INSTALL = ['npm', 'install', '--prefer-offline', '--no-audit'];

beforeAll(async () => {
  const repository = path.join(folder, 'repository');
  if (!IS_SOAK) return unpackInto(prefix, repository, env);
  const spec = `heliotrope@${commitSources(repository)}`;
  await output([...NPM_INSTALL, '--global', '--prefix', prefix, spec], folder, env);
  rmSync(repository, { recursive: true });
}, INSTALL_TIMEOUT_MS);
afterAll(() => rmSync(folder, { recursive: true, force: true }), INSTALL_TIMEOUT_MS);

describe('installed globally', { timeout: INSTALL_TIMEOUT_MS }, () => {
  const heliotrope = path.join(prefix, 'bin/heliotrope');
  /** A program in this folder imports the package as it would in a project. */
  const project = path.join(prefix, 'lib');

  it('takes at most 550 MB, without binaries of other platforms, and has no source maps of its own', () => {
    expect(diskBytes(prefix)).toBeLessThan(MAX_INSTALL_BYTES);
    const files = filesIn(installed);
    const bindings = files.filter((file) => file.endsWith('onnxruntime_binding.node'));
    expect(bindings).toEqual([expect.stringContaining(`/${process.platform}/${process.arch}/`)]);
    expect(files.filter((file) => /^dist\/.*\.map$|providers_cuda|onnxruntime-web\//.test(file))).toEqual([]);
  });

  it("is bundled without the build's folder, and with one error class for the CLI and for plug-ins", () => {
    const scripts = filesIn(installed).filter((file) => /^dist\/(?!web\/).*\.js$/.test(file));
    const matching = (text: RegExp | string): readonly string[] =>
      scripts.filter((file) => readFileSync(path.join(installed, file), 'utf8').split(text).length > 1);
    expect(matching(/\bregisterJoin\(\{/)).toEqual(
      expect.arrayContaining(['dist/cli/commands/join.js', expect.stringMatching(/^dist\/chunks\//)]),
    );
    expect([...matching(folder), ...matching(`${ROOT}/`)]).toEqual([]);
    expect(matching(/class HelioError\b|\bHelioError\S* = class\b/)).toEqual(['dist/util/errors.js']);
  });

  it('trains an example that help names, and shows its dashboard, from an empty folder', async () => {
    await expectTraining([heliotrope, 'train', 'examples/table.yaml', '--islands', '1'], path.join(folder, 'a'), env);
  });

  it("runs the examples of the API on the machine's own Node", () => expectApiExamples(project, env));

  // test/api/api.test.ts has the same calls from source.
  it.runIf(IS_SOAK)('[soak] runs the examples that follow events, and that serve and join', () =>
    expectFurtherApiExamples(project, env),
  );

  it.each(['src', 'dist'])('has a package.json without exports in %s, which Node parses for every import', (name) => {
    const scope = findPackageJSON(pathToFileURL(path.join(installed, name, 'util')));
    expect(scope).toBe(path.join(installed, name, 'package.json'));
    expect(JSON.parse(readFileSync(scope!, 'utf8'))).toEqual({ type: 'module', description: expect.any(String) });
  });

  it('has the Python package', async () => {
    const python = await output([heliotrope, 'path', 'python'], folder, env);
    expect(filesIn(python)).toEqual(expect.arrayContaining(['pyproject.toml', 'README.md', 'src/heliotrope/cli.py']));
  });

  it('type-checks a program that uses the API', () => expectApiTypes(project, env));

  it('exports the entry points and the data folders, and no internal module', async () => {
    const offered = ['', '/sun', '/package.json', '/examples/table.yaml', '/schema/run.schema.json', '/README.md'];
    const script = `
      const resolves = (name) => { try { return import.meta.resolve('heliotrope' + name) !== ''; } catch {} };
      console.log(JSON.stringify(${JSON.stringify([...offered, '/dist/util/errors.js', '/src/index.ts'])}.filter(resolves)));`;
    expect(JSON.parse(await output([process.execPath, '--input-type=module', '--eval', script], project, env))).toEqual(
      offered,
    );
  });

  it('explains a missing ONNX Runtime that it cannot download', async () => {
    const [runtime] = globSync('node_modules/heliotrope/.runtime/*/onnxruntime-*', { cwd: project });
    rmSync(path.join(project, runtime!), { recursive: true });
    const offline = { ...env, npm_config_offline: 'true', npm_config_cache: path.join(folder, 'empty-cache') };
    await expect(output([heliotrope, 'train', 'examples/table.yaml'], project, offline)).rejects.toMatchObject({
      code: 2,
      stderr: expect.stringMatching(/could not install ONNX Runtime.*HELIO-2003 ONNX Runtime is not installed/s),
    });
  });
});
