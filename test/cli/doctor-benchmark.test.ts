import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { benchmarkReport, trainingFindings } from '../../src/cli/doctor/benchmark-report.ts';
import { checkEngines } from '../../src/cli/doctor/engine-findings.ts';
import { benchmarkTraining, progressReporter, trainingRates } from '../../src/cli/doctor/training-benchmark.ts';
import { EMBEDDED_CPU } from '../../src/ml/engine-choice/selection.ts';
import { IS_SOAK } from '../soak.ts';

const NVIDIA = { quality: 'measured', method: 'nvidia-smi' } as const;
const LIMIT = { quality: 'assumed', method: 'limit of GPU 0' } as const;

describe('the rates of the benchmark', () => {
  // The first round took 40 s, most of it for compilation. Then 600,000 tokens took 15 of 20 s.
  const progress = [
    { atS: 50, tokens: 300_000, computeS: 40 },
    { atS: 60, tokens: 600_000, computeS: 47 },
    { atS: 70, tokens: 900_000, computeS: 55 },
  ];

  it('leave out the first round, and the power readings before and after the interval', () => {
    const power = [45, 55, 65, 75].map((atS, i) => ({ atS, watts: [30, 280, 320, 30][i]!, origin: NVIDIA }));
    expect(trainingRates(progress, power)).toEqual({
      measuredS: 20,
      tokensPerS: 30_000,
      utilization: 0.75,
      energy: { joulesPerToken: 0.01, watts: 300, ...NVIDIA },
    });
  });

  it('name the weakest source of a power reading', () => {
    const power = [LIMIT, NVIDIA].map((origin, i) => ({ atS: 55 + i, watts: 300, origin }));
    expect(trainingRates(progress, power)?.energy).toMatchObject(LIMIT);
  });

  it('give no energy without a reading, and nothing for a single round', () => {
    expect(trainingRates(progress, [])?.energy).toBeNull();
    expect(trainingRates(progress.slice(0, 1), [])).toBeUndefined();
  });
});

it.each([
  ['/home/user', '/home/user/.venv/bin/python', '~/.venv/bin/python'],
  ['C:\\Users\\user', 'C:\\Users\\user\\python.exe', '~\\python.exe'],
  ['/', '/usr/bin/python', '/usr/bin/python'],
  ['/home/ada', '/mnt/c/Users/Ada Lovelace/venv/bin/python', '…/python'],
  ['C:\\Users\\ada', 'D:\\ada\\venv\\python.exe', '…/python.exe'],
  ['/home/ada', '900 tokens/s and 2 J/token', '900 tokens/s and 2 J/token'],
])('the report hides the home folder %s', (home, python, shown) => {
  const finding = { name: 'PyTorch', ok: false, found: python, fix: `Repair ${python}.` };
  expect(benchmarkReport([finding], null, home).findings).toEqual([
    { ...finding, found: shown, fix: `Repair ${shown}.` },
  ]);
});

it('reports progress every 15 s from the first step until the time is up', () => {
  const said = [];
  const report = progressReporter(40, (sentence) => said.push(sentence));
  for (let atS = 0; atS < 80; atS++) report({ atS, tokens: Math.max(0, 1_000 * (atS - 20)), computeS: 0 });
  expect(said).toEqual(['15 of 40 s: 16,000 tokens trained', '30 of 40 s: 31,000 tokens trained']);
});

it('a benchmark without time left gives an error, not a figure', async () => {
  const options = { trainingMinutes: 1, signal: AbortSignal.abort(), say: () => {} };
  await expect(benchmarkTraining(EMBEDDED_CPU, options)).rejects.toMatchObject({ code: 'HELIO-5002' });
});

it("a self-test that outlasts the benchmark's time limit becomes a finding", async () => {
  const environment = { ...process.env, HELIOTROPE_PYTHON: process.execPath };
  const { selection, findings } = await checkEngines(environment, AbortSignal.abort());
  expect([selection, findings.at(-1)]).toMatchObject([
    undefined,
    { ok: false, found: expect.stringMatching(/in time/) },
  ]);
});

it.runIf(IS_SOAK)('[soak] measures a real run', async () => {
  const options = { trainingMinutes: 1, signal: new AbortController().signal, say: () => {} };
  const { validationLoss, utilization, tokensPerS, measuredS, energy } = await benchmarkTraining(EMBEDDED_CPU, options);
  expect(validationLoss.after).toBeLessThan(validationLoss.before!);
  expect(utilization).toBeGreaterThan(0);
  // The interval holds whole steps of 8 × 128 tokens.
  expect(Math.round(tokensPerS * measuredS) % 1024).toBe(0);
  expect(energy?.joulesPerToken).toBeGreaterThan(0);
});

it('says where the energy figure comes from', () => {
  const rates = { measuredS: 20, tokensPerS: 30_000, utilization: 0.75 };
  const run = { parameters: 86e6, sequenceLength: 512, batchSize: 8, validationLoss: { before: 7, after: 4 } };
  const findings = trainingFindings({ ...run, ...rates, energy: { joulesPerToken: 0.01, watts: 300, ...LIMIT } });
  expect(findings.at(-1)?.found).toBe('0.0100 J/token at 300 W (assumed: limit of GPU 0)');
});

it('names HELIOTROPE_PYTHON as the cause if its file does not exist', async () => {
  const environment = { ...process.env, HELIOTROPE_PYTHON: '/missing/python' };
  const { findings } = await checkEngines(environment, AbortSignal.abort());
  expect(findings.find(({ name }) => name === 'PyTorch')).toMatchObject({
    ok: false,
    fix: expect.stringContaining('HELIOTROPE_PYTHON'),
  });
});

it.skipIf(process.platform === 'win32').each([
  ['3.11.2', false],
  ['3.15.1', true],
])('says whether Python %s is new enough', async (version, ok) => {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-doctor-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const python = path.join(folder, 'python');
  writeFileSync(python, `#!/bin/sh\necho Python ${version}\n`, { mode: 0o755 });
  const { findings } = await checkEngines({ ...process.env, HELIOTROPE_PYTHON: python }, AbortSignal.abort());
  expect(findings.find(({ name }) => name === 'PyTorch')).toMatchObject({ ok });
});
