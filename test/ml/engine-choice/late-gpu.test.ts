import { expect, it } from 'vitest';
import { resolveRunFile } from '../../../src/coordinator/config/run-file.ts';
import type { Gpu } from '../../../src/ml/accelerator/gpus/gpu.ts';
import { awaitGpu } from '../../../src/ml/engine-choice/late-gpu.ts';
import { runWithFallback } from '../../../src/ml/engine-choice/run-with-fallback.ts';
import { EMBEDDED_CPU, type Selection } from '../../../src/ml/engine-choice/selection.ts';
import { HelioError } from '../../../src/util/errors.ts';

const CARD: Gpu = { vendor: 'nvidia', name: 'RTX 4070', integrated: false };
const ON_GPU: Selection = {
  device: 'cpu',
  pytorch: { python: 'python', device: 'cuda', gpus: 1, env: {} },
  gpus: { name: CARD.name, model: 'rtx4070', vendor: 'nvidia', count: 1 },
  mayFallBack: true,
};
const { signal } = new AbortController();
const OPTIONS = { data: { kind: 'delivered' }, suspends: true, signal, log() {} } as unknown as Parameters<
  typeof runWithFallback
>[1];

it('finds a GPU whose driver starts late, and whose first self-test fails', async () => {
  let [nowS, tests] = [0, 0];
  const found = await awaitGpu(
    {
      gpus: async () => [nowS < 60 ? { ...CARD, problem: 'the NVIDIA driver is not installed' } : CARD],
      select: async () => (++tests === 1 ? EMBEDDED_CPU : ON_GPU),
      mayTest: () => true,
      signal,
    },
    async (ms) => {
      nowS += ms / 1000;
    },
  );
  expect([found, tests, nowS]).toEqual([ON_GPU, 2, 210]);
});

it('moves a running island to that GPU', async () => {
  await runWithFallback(EMBEDDED_CPU, { ...OPTIONS, awaitGpu: async () => ON_GPU }, async ({ devices, onJob }) => {
    expect(devices!.best().engine.kind).toBe('embedded');
    onJob!(resolveRunFile('data: a.txt', 'a.yaml', '.'), 'a');
    await devices!.improved;
    expect(devices!.best().engine).toMatchObject({ kind: 'pytorch', device: 'cuda' });
    return 'finished';
  });
});

it('offers the GPU again to an island that fell back to the CPU', async () => {
  const ending = await runWithFallback(ON_GPU, OPTIONS, async ({ engine, devices }) => {
    if (engine !== undefined) throw new HelioError('HELIO-2003', 'Training ran out of memory.', '');
    expect(devices!.best().engine).toMatchObject({ kind: 'pytorch', device: 'cuda' });
    return 'finished';
  });
  expect(ending).toBe('finished');
});
