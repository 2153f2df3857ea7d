/** The public API, from source. test/install/ runs its examples against the installed package. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { copyFileSync, existsSync, mkdtempSync, readFileSync, realpathSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { afterAll, describe, expect, it } from 'vitest';
import { HelioError, join, loadRunFile, plan, type RunConfig, serve, simulate, train } from '../../src/index.ts';
import { processesWith } from '../e2e/command.ts';

const ROOT = path.resolve(import.meta.dirname, '../..');
const cwd = realpathSync(mkdtempSync(path.join(tmpdir(), 'heliotrope-api-')));
afterAll(() => rmSync(cwd, { recursive: true, force: true }));
copyFileSync(path.join(ROOT, 'data/iris/iris.csv'), path.join(cwd, 'iris.csv'));

const here = { cwd, env: { HELIOTROPE_HOME: path.join(cwd, 'home'), HELIOTROPE_RUNS: 'runs' } };
const irises = {
  model: { architecture: 'mlp', hidden: [4] },
  data: { table: './iris.csv', target: 'species' },
  islands: 1,
  outer: { innerSteps: 5 },
  stop: { steps: 10 },
} satisfies RunConfig;
const ENDLESS = { steps: 1_000_000 };

describe('invalid arguments', () => {
  const circular = { islands: [] as unknown[] };
  circular.islands.push(circular);
  it.each<[string, () => Promise<unknown>, string]>([
    ['options.islands', () => train('run.yaml', { islands: 0 }), 'HELIO-1006'],
    ['"prot"', () => serve('run.yaml', { prot: 1 } as never).ready, 'HELIO-1006'],
    ['averaging is not plain data', () => train({ ...irises, outer: { averaging: () => {} } } as never), 'HELIO-1006'],
    ['input.seed is NaN', () => train({ ...irises, seed: Number.NaN }), 'HELIO-1006'],
    ['input is a promise', () => train(Promise.resolve(irises) as never, null as never), 'HELIO-1006'],
    ['input.islands.0 is a circular reference', () => simulate(circular as never), 'HELIO-1006'],
    ['option env', () => train(irises, { env: 'HF_TOKEN=x' } as never), 'HELIO-1006'],
    [`run file ${cwd}/a b.yaml`, () => loadRunFile(pathToFileURL(`${cwd}/a b.yaml`) as never), 'HELIO-1001'],
    ['option cwd', () => loadRunFile('run.yaml', { cwd: path.join(cwd, 'missing') }), 'HELIO-1006'],
    ['options.islands.0.count', () => plan('1B', { islands: [{ count: -1 }] }), 'HELIO-1006'],
    // The key of a run object has no line number.
    ['run: batch', () => train({ ...irises, batch: -1 }, here), 'HELIO-1001'],
    ['invitation', () => Array.fromAsync(join(undefined as never)), 'HELIO-1006'],
  ])('reject with a HelioError that names %s', async (text, call, code) => {
    const error = await call().catch((caught: unknown) => caught);
    expect(error).toBeInstanceOf(HelioError);
    expect(error).toMatchObject({ code, message: expect.stringContaining(text) });
  });
});

it('loads a run file into an object that is valid in any folder', async () => {
  const config = await loadRunFile(path.join(ROOT, 'examples/table.yaml'));
  expect(config).toMatchObject({ name: 'irises', data: { table: [path.join(ROOT, 'data/iris/iris.csv')] } });
  const task = simulate({ ...config, stop: { steps: 20 } }, here);
  expect((await Array.fromAsync(task)).map(({ kind }) => kind)).toContain('evaluation');
  expect((await task).status).toBe('finished');
});

describe('an abort signal', () => {
  it('rejects with its reason if there is no result yet', async () => {
    const reason = new Error('enough');
    await expect(train(irises, { ...here, signal: AbortSignal.abort(reason) })).rejects.toBe(reason);
    const stop = new AbortController();
    const run = { parameters: 1e6, steps: 40_000, tokensPerStep: 1_000 };
    const task = simulate({ run, islands: [{ name: 'a', count: 500, tokensPerS: 1_000 }] }, { signal: stop.signal });
    for await (const _ of task) break;
    stop.abort(reason);
    await expect(task).rejects.toBe(reason);
  });

  it('stops a host and its island with a result', async () => {
    const stop = new AbortController();
    const options = { ...here, signal: stop.signal };
    const host = serve({ ...irises, name: 'served', stop: ENDLESS }, { ...options, port: 0, lan: false });
    const island = join((await host.ready).invitation, { ...options, name: 'one', threads: 1, listen: false });
    for await (const event of host) if (event.kind === 'record' && event.record.kind === 'merge') stop.abort();
    expect(await host).toMatchObject({ folder: path.join(cwd, 'runs/served'), summary: { status: 'interrupted' } });
    expect(await island).toEqual({ island: 'one', ending: 'interrupted' });
  });
});

it('rejects when a run fails', async () => {
  const host = serve({ ...irises, name: 'lonely' }, { ...here, port: 0, lan: false, idleTimeoutS: 1 });
  await expect(host).rejects.toMatchObject({ code: 'HELIO-5001' });
});

it("saves a checkpoint when the calling program is killed, merges with a plug-in's rule, and needs it to resume", async () => {
  writeFileSync(path.join(cwd, 'frozen.mjs'), 'export default { averaging: { frozen() {} } };');
  const options = { ...here, plugins: ['frozen.mjs'] };
  const run = { ...irises, name: 'frozen', outer: { innerSteps: 5, averaging: 'frozen' }, stop: ENDLESS };
  const script = `
    import { train } from ${JSON.stringify(new URL('../../src/index.ts', import.meta.url))};
    for await (const { record } of train(${JSON.stringify(run)}, ${JSON.stringify(options)}))
      if (record?.kind === 'merge') process.kill(process.pid, 'SIGKILL');`;
  const bundledEntries = `--import=${new URL('../bundled-entries.ts', import.meta.url)}`;
  const caller = spawn(process.execPath, [bundledEntries, '--input-type=module', '--eval', script], {
    stdio: 'inherit',
  });
  expect(await once(caller, 'exit')).toEqual([null, 'SIGKILL']);
  const folder = path.join(cwd, 'runs/frozen');
  await expect.poll(() => existsSync(path.join(folder, 'summary.json'))).toBe(true);
  const { status, validationLoss, merges } = JSON.parse(readFileSync(path.join(folder, 'summary.json'), 'utf8'));
  // The rule leaves the average at zero, so the model must not change.
  expect([status, validationLoss.after]).toEqual(['interrupted', expect.closeTo(validationLoss.before, 6)]);
  await expect.poll(() => processesWith(cwd), { interval: 250 }).toEqual([]);

  await expect(train({ resume: 'frozen' }, here)).rejects.toThrow(/frozen.*HELIOTROPE_PLUGINS/s);
  const stop = new AbortController();
  const resumed = train({ resume: folder }, { ...options, signal: stop.signal });
  for await (const event of resumed) if (event.kind === 'record' && event.record.kind === 'merge') stop.abort();
  expect((await resumed).summary).toMatchObject({
    status: 'interrupted',
    merges: expect.toSatisfy((count: number) => count > merges),
  });
});

it('gives each unnamed run its own folder, and reports the keys that have no effect', async () => {
  const withIgnoredKeys = { ...irises, context: 64, market: { maxPrice: 1 } };
  const tasks = [train(withIgnoredKeys, { ...here, device: 'cpu', engine: 'embedded' }), train(irises, here)] as const;
  const [first, second] = await Promise.all(tasks);
  expect(first.folder).not.toBe(second.folder);
  for (const { folder } of [first, second]) expect(existsSync(path.join(folder, 'model.safetensors'))).toBe(true);
  const events = JSON.stringify(await Array.fromAsync(tasks[0]));
  expect(events.match(/[\w.]+(?= ha(s|ve) no effect)/g)).toEqual(['context', 'market.maxPrice']);
});
