import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync } from 'node:fs';
import path from 'node:path';
import { text } from 'node:stream/consumers';
import { describe, expect, it, onTestFinished } from 'vitest';
import { traceSharded } from '../../bench/sharding/trace.ts';
import { openSafetensors } from '../../src/ml/tensor/safetensors-file.ts';
import { LazyArrays } from '../../src/ml/tensor/tensor-source.ts';
import { ROOT, scratch, startWarm, tinyRun } from '../e2e/command.ts';
import { expectVerified, verifiedRun } from '../e2e/verified-run.ts';
import { crowdedRanks } from '../shared/crowded-ranks.ts';
import { firstVariants, IS_SOAK } from '../soak.ts';
import { forkedPython, PYTHON } from './python.ts';
import { selectedCpu } from './selected-cpu.ts';

/** Islands whose two CPU ranks shard the model. The reference is the same run on embedded islands. */

const LINK = /heliotrope join '(https?:[^']+)'/;
const EMBEDDED = ['--engine', 'embedded', '--device', 'cpu'];
const MODEL = { layers: 8, width: 32, heads: 2 };

/** The engine that `join` selects on a machine with two GPUs, but on the CPU. */
const twoRanks = (folder: string): string => selectedCpu(forkedPython(), 2, crowdedRanks(forkedPython(), folder));

type Join = (link: string, options: readonly string[], folder: string) => Promise<{ status: unknown; stderr: string }>;

const fullIsland =
  (engine: (folder: string) => readonly string[]): Join =>
  (link, options, folder) => {
    const { child, done } = startWarm(['join', link, ...options, ...engine(folder)], folder);
    onTestFinished(() => void child.kill('SIGKILL'));
    return done;
  };
const embedded = fullIsland(() => EMBEDDED);

const pythonIsland: Join = async (link, options, folder) => {
  const torchrun = ['-m', 'torch.distributed.run', '--standalone', '--local-addr=127.0.0.1', '--nproc-per-node=2'];
  const env = { ...process.env, ...crowdedRanks(forkedPython(), folder), PYTHONPATH: path.join(ROOT, 'python/src') };
  const words = [...torchrun, '-m', 'heliotrope', 'join', link, ...options, '--device', 'cpu'];
  const child = spawn(forkedPython(), words, { cwd: folder, env, stdio: ['ignore', 'ignore', 'pipe'] });
  onTestFinished(() => void child.kill());
  const [stderr, [status]] = await Promise.all([text(child.stderr), once(child, 'exit')]);
  return { status, stderr };
};

/** Trains with `first` and an embedded island. */
async function trained(first: Join) {
  const folder = scratch();
  const outer = {
    innerSteps: 4,
    graceS: 600,
    fragments: 2,
    upCodec: 'f32',
    downCodec: 'f32',
    dataAssignment: 'shards',
  };
  const file = tinyRun(folder, 'pooled', {
    ...{ model: MODEL, context: 16, islands: 2, outer, stop: { steps: 12 } },
    ...{ evaluation: { tokens: 128 }, sample: { tokens: 1 } },
  });
  const serving = startWarm(['serve', file, '--port', '0', '--no-lan'], folder);
  onTestFinished(() => void serving.child.kill('SIGKILL'));
  await serving.said(LINK);
  const link = LINK.exec(serving.stderr())![1]!;
  const optionsOf = (name: string) => ['--name', name, '--threads', '1', '--state', path.join(folder, name)];
  const rack = first(link, optionsOf('rack'), folder);
  // The order of joining decides each island's data.
  await Promise.race([serving.said('rack is ready'), rack]);
  const islands = await Promise.all([rack, embedded(link, optionsOf('lab'), folder)]);
  for (const { status, stderr } of [...islands, await serving.done]) expect(status, stderr).toBe(0);
  const weights = openSafetensors(path.join(folder, 'runs', 'pooled', 'model.safetensors'));
  const values = [...new LazyArrays(weights.tensors).values()].flatMap((data) => [...data]);
  weights.close();
  const files = readdirSync(path.join(folder, 'rack'), { recursive: true }).join();
  return { values, files, stderr: islands[0].stderr };
}

async function expectSameModel(first: Join): Promise<void> {
  const [found, expected] = [await trained(first), await trained(embedded)];
  expect(found.stderr).toContain('float32, sharded');
  expect(found.files).toMatch(/checkpoint-\w+\.(safetensors|dcp)/);
  const difference = found.values.reduce((max, x, i) => Math.max(max, Math.abs(x - expected.values[i]!)), 0);
  expect(difference).toBeLessThan(1e-3);
}

describe.skipIf(PYTHON === undefined)('an island with two sharded ranks', () => {
  it('trains beside an embedded island, to the model of two embedded islands', () =>
    expectSameModel(fullIsland((folder) => ['--selected', twoRanks(folder)])));

  it.runIf(IS_SOAK)('does so as a Python island under torchrun [soak]', () => expectSameModel(pythonIsland));

  it.runIf(IS_SOAK)('passes step verification [soak]', async () => {
    const verified = await verifiedRun({ model: MODEL, context: 16, islands: 1, stop: { steps: 20 } });
    verified.join('rack', 'pytorch', { selected: twoRanks(scratch()) } as never);
    await verified.until('over');
    expectVerified(verified, 'rack');
  });
});

describe.skipIf(PYTHON === undefined)('a sharded rank on a traced GPU', () => {
  const CASES = [
    { ranks: 8, optimizer: 'muon', layers: 4, context: 512, tied: true },
    { ranks: 2, optimizer: 'adamw', layers: 6, context: 8_192 },
  ] as const;
  it.each(firstVariants(1, CASES))('fits the smallest card that preflight accepts: %j', async (which) => {
    const { plan, freeBytes, buildPeakBytes, peakBytes, validationPeakBytes } = await traceSharded(PYTHON!, which);
    expect(plan).toContain('sharded');
    expect(Math.max(buildPeakBytes, peakBytes, validationPeakBytes)).toBeLessThanOrEqual(freeBytes);
    expect(peakBytes).toBeGreaterThan(0.7 * freeBytes);
  });
});
