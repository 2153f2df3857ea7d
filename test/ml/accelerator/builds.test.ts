/** Expected architectures are from PyTorch's RELEASE.md and `torch/cuda/__init__.py`. */

import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import type { Gpu } from '../../../src/ml/accelerator/gpus/gpu.ts';
import { chooseBuilds, type Machine, PACKAGES } from '../../../src/ml/accelerator/install/builds.ts';

const LINUX: Machine = { platform: 'linux', arch: 'x64', release: '6.8.0', glibc: '2.36' };
const WINDOWS: Machine = { platform: 'win32', arch: 'x64', release: '10.0.26100' };
const MAC: Machine = { platform: 'darwin', arch: 'arm64', release: '24.3.0' };

const nvidia = (name: string, computeCapability: number | undefined, driver: string, gib = 8): Gpu => ({
  vendor: 'nvidia',
  name,
  computeCapability,
  driver,
  integrated: false,
  memoryBytes: gib * 2 ** 30,
});
const amd = (gfxTarget: string, integrated = false): Gpu => ({ vendor: 'amd', name: gfxTarget, gfxTarget, integrated });
const ARC: Gpu = { vendor: 'intel', name: 'Arc A770', integrated: false };

it.each<[Gpu, Machine, string, string[]]>([
  [nvidia('RTX 4090', 8.9, '580.126.09'), LINUX, 'cuda', ['2.16.0', '2.14.1+cu126', '2.10.0']],
  [nvidia('RTX 4090', 8.9, '570.86.15'), LINUX, 'cuda', ['2.14.1+cu126', '2.10.0']],
  [nvidia('RTX 2060', 7.5, '596.59'), WINDOWS, 'cuda', ['2.16.0+cu132', '2.14.1+cu126']],
  [nvidia('RTX 5090', 12, '596.59'), WINDOWS, 'cuda', ['2.16.0+cu132']],
  [nvidia('RTX 5090', 12, '575.64'), LINUX, 'cuda', ['2.10.0']],
  [nvidia('V100', 7, '580.178.04'), LINUX, 'cuda', ['2.14.1+cu126', '2.10.0']],
  [nvidia('GTX 1080', 6.1, '580.178.04'), LINUX, 'cuda', ['2.14.1+cu126']],
  [nvidia('GB10', 12.1, '580.126.09'), { ...LINUX, arch: 'arm64' }, 'cuda', ['2.16.0']],
  [amd('gfx1201'), WINDOWS, 'cuda', ['2.14.0+rocm10.1.0']],
  [ARC, WINDOWS, 'xpu', ['2.15.0+xpu']],
  [{ vendor: 'apple', name: 'Apple M2', integrated: true }, MAC, 'mps', ['2.16.0']],
])('chooses builds for %j on %j', (gpu, machine, device, versions) => {
  const choice = chooseBuilds([gpu], machine);
  expect([choice.gpus, choice.device, choice.builds.map(({ version }) => version)]).toEqual([[gpu], device, versions]);
});

it.each<[Gpu, Machine, string]>([
  [nvidia('GTX 780', 3.5, '470.256.02'), LINUX, 'compute capability 5.0, and it has 3.5'],
  [nvidia('RTX 2080', undefined, '440.64'), LINUX, 'driver 440.64 is too old'],
  [nvidia('RTX 5090', 12, '576.02'), WINDOWS, 'update it to 580'],
  [amd('gfx803'), LINUX, 'ROCm does not support it'],
  [amd('gfx1036', true), LINUX, 'too small'],
  [{ ...ARC, problem: 'it is hidden' }, LINUX, 'Arc A770 is not used: it is hidden.'],
])('uses the CPU in place of %j', (gpu, machine, reason) => {
  const { gpus, device, builds, reasons } = chooseBuilds([gpu], machine);
  expect([gpus, device, builds[0]!.id, reasons]).toEqual([[], 'cpu', 'cpu', [expect.stringContaining(reason)]]);
});

it.each<[Machine, string]>([
  [{ ...MAC, arch: 'x64' }, 'Apple silicon'],
  [{ ...MAC, release: '22.6.0' }, 'macOS 14'],
  [{ ...LINUX, glibc: '2.17' }, 'has 2.17'],
  [{ ...LINUX, glibc: undefined }, 'another C library'],
  [{ ...WINDOWS, arch: 'arm64' }, 'win32 on arm64'],
])('has no build for %j', (machine, reason) => {
  expect(chooseBuilds([], machine)).toMatchObject({ builds: [], reasons: [expect.stringContaining(reason)] });
});

it('takes all cards of the largest discrete model', () => {
  const large = nvidia('RTX 3090', 8.6, '580.126.09', 24);
  const shared = { ...amd('gfx1151', true), memoryBytes: 96e9 };
  const hidden = { ...large, problem: 'it is hidden' };
  expect(chooseBuilds([shared, nvidia('RTX 4060', 8.9, '580.126.09'), large, hidden, large], LINUX).gpus).toEqual([
    large,
    large,
  ]);
});

it('installs every dependency of the Python package and its hf extra', () => {
  const lines = readFileSync('python/pyproject.toml', 'utf8').match(/^(dependencies|hf) = .*$/gm)!;
  const needed = [...lines.join().matchAll(/"([\w-]+)/g)].map(([, name]) => name);
  expect(needed).toContain('safetensors');
  expect(['torch', ...PACKAGES.map((pin) => pin.split('==')[0])]).toEqual(expect.arrayContaining(needed));
});
