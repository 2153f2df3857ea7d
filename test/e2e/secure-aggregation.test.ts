import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { parse } from 'yaml';
import { resolveRunFile } from '../../src/coordinator/config/run-file.ts';
import { privacyNotices } from '../../src/coordinator/report/run-notices.ts';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { IS_SOAK } from '../soak.ts';
import { ROOT, run, runWarm, scratch, startWarm, tinyRun, trainInOneProcess, type WarmCommand } from './command.ts';

describe('secure aggregation between real islands', () => {
  const folder = scratch();

  const trained = async (name: string, outer: object, steps: number) => {
    const file = tinyRun(folder, name, {
      islands: 3,
      outer: { strategy: 'fedavg', innerSteps: 10, ...outer },
      stop: { steps },
      context: 16,
      evaluation: { tokens: 256 },
      sample: { tokens: 1 },
    });
    const { status, stdout, stderr } = await trainInOneProcess(file, folder);
    expect(status, stderr).toBe(0);
    return { summary: JSON.parse(stdout) as Summary, parameters: parametersOf(path.join(folder, 'runs', name)) };
  };

  it('gives the same model as plain averaging, up to fixed-point rounding', async () => {
    const plain = await trained('plain', {}, 10);
    const secure = await trained('secure', { secureAggregation: { range: 4 } }, 10);
    const furthest = secure.parameters.reduce(
      (most, value, i) => Math.max(most, Math.abs(value - plain.parameters[i]!)),
      0,
    );
    expect(secure.parameters.length).toBe(plain.parameters.length);
    // Three rounding errors of half a quantization step, plus float32 rounding.
    expect(furthest).toBeLessThan(1e-6);
    expect(furthest).toBeGreaterThan(0);
  });
});

it('a run with differential privacy stops before it exceeds its ε budget', async () => {
  const folder = scratch();
  const file = path.join(folder, 'private.yaml');
  const outer = {
    strategy: 'fedavg',
    innerSteps: 5,
    secureAggregation: {},
    differentialPrivacy: { epsilon: 5, delta: 1e-5, clip: 0.05, noise: 2, adaptiveClip: true },
  };
  const job = {
    model: { architecture: 'mlp', hidden: [8] },
    data: { table: path.join(ROOT, 'data/iris/iris.csv'), target: 'species' },
    islands: 3,
    inner: { optimizer: 'adamw' },
    stop: { steps: 100 },
    outer,
  };
  writeFileSync(file, JSON.stringify(job));
  const { status, stdout, stderr } = await trainInOneProcess(file, folder);
  expect(status, stderr).toBe(0);
  const { merges, privacy, steps } = JSON.parse(stdout) as Summary;
  // Four sums with noise multiplier 2 give ε = 4.73 (the same as one with multiplier 1). A fifth would give 5.37.
  expect([merges, steps, privacy]).toEqual([4, 20, { epsilon: expect.closeTo(4.7285, 3), delta: 1e-5, sums: 4 }]);
  const forecastFor = (steps: number) =>
    privacyNotices(resolveRunFile(JSON.stringify({ ...job, stop: { steps } }), file, folder), 1)[0];
  expect(forecastFor(100)).toContain('after 4 of the 20 planned merges ε is 4.73');
  expect(forecastFor(20)).toContain('after 4 merges ε is 4.73');
});

it.runIf(IS_SOAK)(
  '[soak] with site sampling, ε is computed for the site that took part in the most rounds',
  async () => {
    const folder = scratch();
    const job = {
      model: { architecture: 'mlp', hidden: [8] },
      data: { table: path.join(ROOT, 'data/iris/iris.csv'), target: 'species' },
      islands: 5,
      inner: { optimizer: 'adamw' },
      stop: { steps: 30 },
      outer: {
        strategy: 'fedavg',
        innerSteps: 5,
        sampling: { sites: 3 },
        secureAggregation: {},
        differentialPrivacy: { epsilon: 50, delta: 1e-5, clip: 0.05, noise: 1 },
      },
    };
    writeFileSync(path.join(folder, 'sampled.yaml'), JSON.stringify(job));
    const { status, stdout, stderr } = await trainInOneProcess('sampled.yaml', folder);
    expect(status, stderr).toBe(0);
    const { merges, privacy } = JSON.parse(stdout) as Summary;
    // Six merges sample three of five sites each, so the most sampled site is in at least four.
    expect(merges).toBe(6);
    expect(privacy!.sums).toBeGreaterThanOrEqual(4);
    expect(privacy!.sums).toBeLessThanOrEqual(6);
    const log = readFileSync(path.join(folder, 'runs/sampled/metrics.jsonl'), 'utf8').trim().split('\n');
    const times = new Map<string, number>();
    for (const line of log) {
      const record = JSON.parse(line) as { kind: string; contributions?: { island: string }[] };
      if (record.kind !== 'merge') continue;
      expect(record.contributions).toHaveLength(3);
      for (const { island } of record.contributions!) times.set(island, (times.get(island) ?? 0) + 1);
    }
    expect(Math.max(...times.values())).toBe(privacy!.sums);
  },
);

describe('a federation of sites with private data', () => {
  const running: WarmCommand[] = [];
  afterAll(() => {
    for (const { child } of running) child.kill('SIGKILL');
  });

  it('keeps learning when one site leaves permanently', async () => {
    const folder = scratch();
    // The guide's run file, with a longer run.
    const guide = readFileSync(path.join(ROOT, 'docs/guides/federation.md'), 'utf8');
    const [, file] = /```yaml\n(.*?)```/s.exec(guide)!;
    writeFileSync(
      path.join(folder, 'federation.yaml'),
      JSON.stringify({ ...parse(file!), stop: { steps: 300 }, inner: { optimizer: 'adamw' } }),
    );
    writeFileSync(path.join(folder, 'example-records.csv'), records(0));
    const serving = startWarm(['serve', 'federation.yaml', '--port', '0', '--json'], folder);
    running.push(serving);
    await serving.said(/heliotrope join '/);
    const link = /heliotrope join '(http[^']+)'/.exec(serving.stderr())![1]!;
    const names = ['north', 'east', 'south', 'west'];
    const folderOf = (name: string): string => path.join(folder, name);
    for (const [i, name] of names.entries()) {
      mkdirSync(folderOf(name));
      writeFileSync(path.join(folderOf(name), 'records.csv'), records(i + 1));
    }
    // One site requires a review of what it will send.
    const data = ['--data', './records.csv'];
    const reviewed = await runWarm(['site', 'review', link, '--name', 'north', ...data], folderOf('north'));
    expect(reviewed.stdout).toMatch(/reads +age, value\npredicts +outcome/);
    expect(reviewed.stdout).toMatch(/the host sees +the mean of at least 3 sites/);
    expect(reviewed.stdout).toMatch(
      /measures +model quality on a held-out 10 % of its own examples.*no other site does/,
    );
    expect(reviewed.stdout).toMatch(/age +26 to 89, 57\.5 on average\n/);
    expect(reviewed.stdout).toMatch(/your data +400 examples/);
    const tried = await runWarm(['site', 'dry-run', link, '--name', 'north', ...data], folderOf('north'));
    expect(tried.stdout).toMatch(/hidden by masks.*Nothing was sent|Nothing was sent.*hidden by masks/s);
    const unsigned = await runWarm(
      ['join', link, '--name', 'north', ...data, '--contract', 'contract.json'],
      folderOf('north'),
    );
    expect(unsigned.stderr).toMatch(/HELIO-4011.*This contract has not been approved/);
    expect((await run(['site', 'approve', 'contract.json'], folderOf('north'))).status).toBe(0);
    const sites = names.map((name) =>
      startWarm(
        [
          'join',
          link,
          '--name',
          name,
          '--threads',
          '1',
          ...data,
          ...(name === 'north' ? ['--contract', 'contract.json'] : []),
        ],
        folderOf(name),
      ),
    );
    running.push(...sites);
    await sites[3]!.said('training from step');
    sites[3]!.child.kill('SIGKILL');
    const { status, stdout, stderr } = await serving.done;
    expect(status, stderr).toBe(0);
    const { steps, validationLoss, accuracy, islandDetails } = JSON.parse(stdout) as Summary;
    expect(steps).toBe(300);
    // The host sees no single site's score.
    expect(islandDetails.map(({ measured }) => measured)).toEqual(names.map(() => undefined));
    // Each site validates on its own held-out records.
    expect(validationLoss.after!).toBeLessThan(validationLoss.before! / 2);
    expect(accuracy!.after!).toBeGreaterThan(0.9);
    expect((await Promise.all(sites.slice(0, 3).map(({ done }) => done))).map((site) => site.status)).toEqual([
      0, 0, 0,
    ]);
  });
});

it('a site leaves when its approval is revoked, and can audit what it sent', async () => {
  const folder = scratch();
  const data = { data: { table: 'records.csv', target: 'outcome', private: true } };
  const file = { ...data, model: { architecture: 'mlp', hidden: [8] }, islands: 1, stop: { steps: 1_000_000 } };
  writeFileSync(path.join(folder, 'open.yaml'), JSON.stringify(file));
  writeFileSync(path.join(folder, 'records.csv'), records(0));
  const serving = startWarm(['serve', 'open.yaml', '--port', '0'], folder);
  await serving.said(/heliotrope join '/);
  const link = /heliotrope join '(http[^']+)'/.exec(serving.stderr())![1]!;
  const own = ['--name', 'north', '--data', './records.csv'];
  expect((await runWarm(['site', 'review', link, ...own], folder)).status).toBe(0);
  expect((await run(['site', 'approve', 'contract.json'], folder)).status).toBe(0);
  const tried = await runWarm(['site', 'dry-run', link, ...own, '--threads', '1'], folder);
  expect(tried.stdout).toMatch(/WHAT THE HOST CAN READ/);
  const [shown] = JSON.parse(readFileSync(path.join(folder, 'dry-run/messages.json'), 'utf8')) as [{ sha256: string }];
  const site = startWarm(['join', link, ...own, '--threads', '1', '--contract', 'contract.json'], folder);
  const metrics = path.join(folder, 'runs/open/metrics.jsonl');
  await expect.poll(() => readFileSync(metrics, 'utf8')).toContain('"kind":"merge"');
  expect((await run(['site', 'revoke', 'contract.json'], folder)).status).toBe(0);
  const { status, stderr } = await site.done;
  expect([status, /the approval was revoked/.test(stderr)]).toEqual([130, true]);
  const [, audit] = /heliotrope site audit (\S+)/.exec(stderr)!;
  expect((await run(['site', 'audit', audit!, '--html', 'audit.html'], folder)).status).toBe(0);
  const page = readFileSync(path.join(folder, 'audit.html'), 'utf8');
  // The audit page has only a hash of the invitation, so it cannot be used to join.
  expect(page).toMatch(/invitation&quot;:&quot;SHA-256 [0-9a-f]{64}&quot;/);
  // The uploaded update is bit-identical to the one in the preview.
  expect(page).toContain(shown.sha256);
  expect(page).toContain('No entry has been changed.');
  expect(page).toContain('<td>leaving</td>');
  serving.child.kill('SIGTERM');
  await serving.done;
});

/** Synthetic patients of one site. The label is `ill` for a high age and value. */
function records(site: number): string {
  const rows = Array.from({ length: 400 }, (_, i) => {
    const age = 20 + ((i * 7 + site * 13) % 70);
    const value = ((i * 31 + site * 17) % 100) / 10;
    return `${age},${value},${age + 8 * value > 90 ? 'ill' : 'well'}`;
  });
  return ['age,value,outcome', ...rows, ''].join('\n');
}

/** Reads all parameters of a run's saved model. */
function parametersOf(runFolder: string): Float32Array {
  const bytes = readFileSync(path.join(runFolder, 'model.safetensors'));
  return new Float32Array(
    bytes.buffer.slice(bytes.byteOffset + 8 + Number(bytes.readBigUInt64LE(0)), bytes.byteOffset + bytes.length),
  );
}
