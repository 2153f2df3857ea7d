import { spawnSync } from 'node:child_process';
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, expect, it, onTestFinished, vi } from 'vitest';
import { PLAN_DEFAULTS, planResultOf, planTraining } from '../../../src/api/plan.ts';
import { deployPlan } from '../../../src/cli/deploy/plan-command.ts';
import { checkOuter } from '../../../src/coordinator/config/checks/outer-checks.ts';
import { readRunFile } from '../../../src/coordinator/config/run-file.ts';

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-deploy-plan-'));
afterAll(() => rmSync(folder, { recursive: true }));

const planned = planTraining('107B', { ...PLAN_DEFAULTS, islands: '2', devices: 64, up: 10_000 }, () => {});
const file = path.join(folder, 'plan.json');
writeFileSync(file, JSON.stringify(planResultOf(planned)));
const out = path.join(folder, 'out');
const OPTIONS = { name: 'large', announce: 'a.example.org:7000', blobs: 's3://b/runs', script: 'train.py', out };
const CONTEXT = { json: false, runs: 'runs', environment: {} };

it('writes the run file, the host, the workers and the islands of a plan for Slurm', () => {
  const stderr = vi.spyOn(process.stderr, 'write').mockReturnValue(true);
  onTestFinished(() => stderr.mockRestore());
  deployPlan(file, OPTIONS, CONTEXT);
  // Eight of 64 ranks, each with five float32 copies of its slices: 8 × 5 × 4 × 107e9 / 64 bytes.
  expect(stderr.mock.calls.join()).toMatch(/sbatch --mem=SIZE.*your own train\.py.*plus 250 GiB for the exchange/s);
  const { workers, innerSteps, steps } = planned.plan;
  const scripts = ['host.sh', 'island-1.sbatch', 'island-2.sbatch', 'workers.sbatch'];
  expect(readdirSync(out).toSorted()).toEqual([...scripts, 'run.yaml'].toSorted());
  for (const script of scripts) expect(spawnSync('bash', ['-n', path.join(out, script)]).status).toBe(0);
  const { job } = readRunFile(path.join(out, 'run.yaml'));
  checkOuter(job);
  expect(job).toMatchObject({ name: 'large', islands: 2, outer: { innerSteps }, stop: { steps } });
  const text = (name: string): string => readFileSync(path.join(out, name), 'utf8');
  expect(text('host.sh')).toMatch(new RegExp(`--port 7000 .*--merge-workers ${workers!.count} `));
  expect(text('workers.sbatch')).toContain(`--array=1-${workers!.count + 1}\n`);
  expect(text('island-1.sbatch')).toMatch(/--nodes=8\n.*--gpus-per-node=8\n/s);
  expect(() => deployPlan(file, OPTIONS, CONTEXT)).toThrow('is not empty');
});

it('refuses another file, a secret and a missing image', () => {
  const other = { ...OPTIONS, out: path.join(folder, 'other') };
  expect(() => deployPlan('package.json', other, CONTEXT)).toThrow('not the JSON output of a plan');
  expect(() => deployPlan(file, { ...other, store: 'postgres://db/x?password=p' }, CONTEXT)).toThrow('PGPASSWORD');
  expect(() => deployPlan(file, { ...other, image: 'host:1' }, CONTEXT)).toThrow('--island-image is missing');
});

it('refuses a damaged or older plan, a model that does not fit, a wrong port and a file as the folder', () => {
  const other = { ...OPTIONS, out: path.join(folder, 'other') };
  const changed = (from: string, to: string) => () => {
    const copy = path.join(folder, 'changed.json');
    writeFileSync(copy, readFileSync(file, 'utf8').replace(from, to));
    deployPlan(copy, other, CONTEXT);
  };
  expect(changed('"innerSteps":', '"innerSteps":-')).toThrow('plan.innerSteps is missing or invalid');
  expect(changed('"workers":', '"other":')).toThrow('from a version without merge workers');
  expect(changed('"fits":true', '"fits":false')).toThrow('does not fit the memory');
  expect(() => deployPlan(file, { ...other, announce: 'a:74200' }, CONTEXT)).toThrow('the port 74200');
  expect(() => deployPlan(file, { ...other, out: file }, CONTEXT)).toThrow('is a file');
});
