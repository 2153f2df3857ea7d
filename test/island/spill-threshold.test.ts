import { expect, it } from 'vitest';
import { resolveRunFile } from '../../src/coordinator/config/run-file.ts';
import type { Manifest } from '../../src/exchange/protocol/manifest.ts';
import { exchangeFitsInMemory } from '../../src/island/core/memory-need.ts';
import { spillThreshold } from '../../src/island/node/storage/spill-threshold.ts';
import { QWEN3_8B, QWEN3_46M } from '../shared/synthetic-model.ts';

/** All weights of a model of SmolLM2-135M's size: 540 MB in one fragment. */
const PARAMETERS = 135e6;
const job = resolveRunFile('{ data: a.txt, islands: 4, inner: { optimizer: adamw } }', 'run.yaml', '.');
const manifest: Manifest = { tensors: [{ name: 'w', shape: [PARAMETERS], role: 'matrix', fragment: 0, offset: 0 }] };
const [REMOTE, LOCAL] = ['wss://train.example.org:7420', 'ws://127.0.0.1:7420'];

it.each([
  ['a GPU island with 8.5 GB', 'in memory', REMOTE, 'cuda', 8.5, {}],
  ['a GPU island with 7.5 GB', 'on disk', REMOTE, 'cuda', 7.5, {}],
  ['a verified GPU island with 8.5 GB', 'on disk', REMOTE, 'cuda', 8.5, { commits: true }],
  ['a Mac with 8.5 GB', 'on disk', REMOTE, 'mps', 8.5, {}],
  ['a CPU island with 12 GB', 'in memory', REMOTE, undefined, 12, {}],
  ["a CPU island capped at the memory benchmark's target", 'on disk', REMOTE, undefined, 3.5, {}],
  ['one of four local islands with 24 GB', 'on disk', LOCAL, undefined, 24, {}],
  ['one of four local islands over IPv6', 'on disk', 'ws://[::1]:7420', undefined, 24, {}],
  ['one of four local islands with 64 GB', 'in memory', LOCAL, undefined, 64, {}],
] as const)('%s keeps exchange state %s', (_, place, url, device, spareGB, more) => {
  const threshold = spillThreshold({ job, manifest, ...more }, [{ url }], device, {}, spareGB * 1e9);
  expect(4 * PARAMETERS < threshold ? 'in memory' : 'on disk').toBe(place);
});

it.each([
  ['an 8 B base on a CPU', 'on disk', QWEN3_8B, 'cpu'],
  ['an 8 B base on a GPU', 'in memory', QWEN3_8B, 'cuda'],
  ['an 8 B base on a Mac', 'in memory', QWEN3_8B, 'mps'],
  ['a small base on a CPU', 'in memory', QWEN3_46M, 'cpu'],
] as const)('with RAM to spare, an island with %s keeps exchange state %s', (_, place, config, device) => {
  const model = { architecture: 'base', base: 'a/b', config, lora: {}, quantization: 'nf4' };
  const fineTune = resolveRunFile(JSON.stringify({ data: 'a.txt', model }), 'run.yaml', '.');
  const threshold = spillThreshold({ job: fineTune, manifest }, [{ url: REMOTE }], device, {}, 128e9);
  expect(4 * PARAMETERS < threshold ? 'in memory' : 'on disk').toBe(place);
});

it('leaves room for the runtime and activations, which outweigh a small adapter', () => {
  // `bench memory` measures 1.3 GB for an island with such an adapter in memory, and 1.4 GB for its coordinator.
  const fitsIn = (bytes: number) => exchangeFitsInMemory(job, 4.3e6, { islands: 1, hasCoordinator: true }, bytes);
  expect([fitsIn(2.6e9), fitsIn(4e9)]).toEqual([false, true]);
});

it("a coordinator capped at the memory benchmark's target keeps exchange state on disk", () => {
  const fitsIn = (bytes: number) => exchangeFitsInMemory(job, PARAMETERS, { islands: 1, hasCoordinator: true }, bytes);
  expect([fitsIn(1.8e9), fitsIn(24e9)]).toEqual([false, true]);
});
