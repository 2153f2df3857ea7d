import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { addSteps } from '../../../../src/coordinator/run/lifecycle/add-steps.ts';
import { type OpenedRun, openRun, type RunOrigin } from '../../../../src/coordinator/run/lifecycle/open-run.ts';
import { storePhaseStarts } from '../../../../src/coordinator/run/lifecycle/phase-starts.ts';
import { phasesOf } from '../../../../src/exchange/protocol/run-file/mixture.ts';

async function open(origin: RunOrigin): Promise<OpenedRun> {
  const opened = (await openRun(origin)) as OpenedRun;
  opened.unlock();
  return opened;
}

it('a phase that was added as a fraction before a resume stays in place when the run is extended', async () => {
  const home = mkdtempSync(path.join(tmpdir(), 'heliotrope-phases-'));
  vi.stubEnv('HELIOTROPE_HOME', path.join(home, 'home'));
  onTestFinished(() => {
    vi.unstubAllEnvs();
    rmSync(home, { recursive: true });
  });
  const sources = ['a', 'b'].map((name) => ({ name, paths: `${name}.txt` }));
  for (const { name, paths } of sources)
    writeFileSync(path.join(home, paths), Array.from({ length: 600 }, (_, i) => `${name} ${i}\n`).join(''));
  const file = path.join(home, 'mixed.yaml');
  const sizes = { model: { layers: 1, hiddenSize: 16, heads: 2 }, tokenizer: { vocabularySize: 257 } };
  const length = { islands: 1, batchSize: 4, sequenceLength: 32, stop: { steps: 100 } };
  writeFileSync(file, JSON.stringify({ data: { sources }, ...sizes, ...length }));
  const { folder } = await open({ kind: 'file', file, runs: path.join(home, 'runs') });
  const stored = path.join(folder, 'run.yaml');
  const phase = '  phases: [{ startFraction: 0.5, weights: { a: 0, b: 1 } }]\n';
  writeFileSync(stored, readFileSync(stored, 'utf8').replace(/^data:\n/m, `$&${phase}`));

  storePhaseStarts(folder, (await open({ kind: 'resume', folder })).prepared.job);
  addSteps(folder, 100);
  const { job } = (await open({ kind: 'resume', folder })).prepared;
  expect([job.stop.steps, phasesOf(job)]).toEqual([200, [{ startTokens: 50 * 4 * 32, weights: { a: 0, b: 1 } }]]);
});
