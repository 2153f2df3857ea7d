/** Installs the Python package from a git URL on a machine without Node, and runs the notebook that it ships. */
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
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
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest';
import { installPyTorch, PYTHON } from '../../scripts/install/pytorch.mjs';
import {
  commitSources,
  expectTraining,
  INSTALL_TIMEOUT_MS,
  output,
  userEnvironment,
} from '../install/installed-copy.ts';

const ROOT = path.resolve(import.meta.dirname, '../..');
const folder = realpathSync(mkdtempSync(path.join(tmpdir(), 'heliotrope-wheel-')));
const at = (name: string): string => path.join(folder, name);
const env = { ...userEnvironment(folder), PATH: [at('venv/bin'), at('tools')].join(path.delimiter) };
const run = (...command: string[]): Promise<string> => output(command, at('work'), env);
const SITE_PACKAGES = ['-c', 'import site; print(site.getsitepackages()[0])'];
const PIP_INSTALL = ['python', '-m', 'pip', 'install', '--quiet'];

beforeAll(async () => {
  expect(installPyTorch()).toBe(true);
  mkdirSync(at('tools'));
  for (const name of ['git', 'sh'])
    symlinkSync(execFileSync('which', [name], { encoding: 'utf8' }).trim(), at(`tools/${name}`));
  await run(PYTHON, '-m', 'venv', at('venv'));
  await run(...PIP_INSTALL, `${commitSources(at('repository'))}#subdirectory=python`);
  await run(...PIP_INSTALL, '--no-compile', 'ipykernel==7.4.0', 'nbclient==0.11.0');
  rmSync(at('repository'), { recursive: true });
}, INSTALL_TIMEOUT_MS);
afterAll(() => rmSync(folder, { recursive: true, force: true }), INSTALL_TIMEOUT_MS);

/** Trains a run to its end with the package in `target`, and only `programs` on PATH. */
async function expectJoining(target: string, programs: readonly string[]): Promise<void> {
  const work = mkdtempSync(at('join-'));
  const data = path.join(ROOT, 'data/austen/persuasion.txt');
  const model = { layers: 1, width: 32, heads: 2 };
  writeFileSync(path.join(work, 'run.yaml'), JSON.stringify({ name: 'tiny', data, model, stop: { steps: 40 } }));
  const host = spawn('heliotrope', ['serve', 'run.yaml', '--port', '0', '--no-lan'], { cwd: work, env });
  const ended = once(host, 'exit');
  try {
    let said = '';
    host.stderr.on('data', (text) => {
      said += text;
    });
    const link = await vi.waitUntil(() => /'(http[^']+#invitation[^']+)'/.exec(said)?.[1], INSTALL_TIMEOUT_MS);
    const island = { ...env, PATH: programs.join(path.delimiter), PYTHONPATH: target };
    await output([at('venv/bin/python'), '-m', 'heliotrope', 'join', link], work, island);
    expect(await ended).toEqual([0, null]);
  } finally {
    host.kill();
  }
  const { validationLoss } = JSON.parse(readFileSync(path.join(work, 'runs/tiny/summary.json'), 'utf8'));
  expect(validationLoss.after).toBeLessThan(validationLoss.before);
}

describe('pip install without Node', { timeout: INSTALL_TIMEOUT_MS }, () => {
  it('gives a command that trains without PyTorch, and serves the dashboard', async () => {
    await expect(run('node', '--version')).rejects.toThrow('ENOENT');
    await expectTraining(['heliotrope', 'train', 'examples/table.yaml', '--islands', '1'], at('table'), env);
  });

  it("runs the notebook, and uses the environment's PyTorch", async () => {
    // A plain path, so that the other environment's editable install of this package stays out.
    const [own, base] = [await run('python', ...SITE_PACKAGES), await run(PYTHON, ...SITE_PACKAGES)];
    writeFileSync(path.join(own, 'pytorch.pth'), base);
    expect(await run('python', '-c', 'import heliotrope; print(heliotrope.__file__)')).toContain(own);
    expect(await run('heliotrope', 'pytorch', 'status')).toContain(at('venv/bin/python'));

    const notebook = await run('heliotrope', 'path', 'examples/fine-tune.ipynb');
    writeFileSync(at('work/notebook.ipynb'), readFileSync(notebook));
    await run('jupyter', 'execute', '--inplace', 'notebook.ipynb');
    const { cells } = JSON.parse(readFileSync(at('work/notebook.ipynb'), 'utf8'));
    const [, training, answer] = cells.flatMap(({ outputs }: { outputs?: unknown }) => JSON.stringify(outputs) ?? []);
    expect(training).toMatch(/<progress value=.*<\/progress> step \d+ of \d+/);
    // Every answer in the notebook's data has this form.
    expect(answer).toMatch(/Category: \w+/);
    const { validationLoss } = JSON.parse(readFileSync(at('work/runs/chats/summary.json'), 'utf8'));
    expect(validationLoss.after).toBeLessThan(validationLoss.before);
  });

  it("builds a wheel with the island, but no `heliotrope` command, from an installed program's Python package", async () => {
    const source = await run('heliotrope', 'path', 'python');
    await run(...PIP_INSTALL, '--no-deps', '--no-compile', '--target', at('small'), source);
    expect(readdirSync(at('small/bin'))).toEqual(['heliotrope-island']);
    expect(existsSync(at('small/heliotrope/_app/node_modules/onnxruntime-node'))).toBe(false);
    await expectJoining(at('small'), [at('tools')]);
  });

  it('builds a generic wheel, which joins with an installed Node', async () => {
    const build = { ...process.env, HELIOTROPE_WHEEL_PLATFORM: 'any' };
    await output([PYTHON, '-m', 'pip', 'wheel', '--no-deps', path.join(ROOT, 'python')], at('wheels'), build);
    const [wheel] = readdirSync(at('wheels'));
    expect(wheel).toMatch(/-py3-none-any\.whl$/);
    await run(...PIP_INSTALL, '--no-deps', '--no-compile', '--target', at('generic'), at(`wheels/${wheel}`));
    await expect(expectJoining(at('generic'), [at('tools')])).rejects.toThrow(/needs Node 26/);
    await expectJoining(at('generic'), [path.dirname(process.execPath)]);
  });
});
