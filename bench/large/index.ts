import { execFileSync } from 'node:child_process';
import { rmSync } from 'node:fs';
import path from 'node:path';
import { requireDiskSpace } from '../../src/util/disk-space.ts';
import { writeFileAtomic } from '../../src/util/files.ts';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';
import { MockHub } from '../../test/shared/mock-hub.ts';
import { QWEN3_1B, QWEN3_8B, syntheticRepository } from '../../test/shared/synthetic-model.ts';
import { FigureCache } from '../common/figure-cache.ts';
import { type Figure, publish } from '../common/figures.ts';
import { findPyTorch } from '../common/pytorch.ts';
import type { BenchOptions } from '../common/sections.ts';
import { BASE, push, restart, type Setup, start } from './stages.ts';

/**
 * `npm run bench large`: takes a model with the shape of Qwen3-8B and random weights through `serve`, `join`, a real
 * 4-bit LoRA step, a restart, the result, `export` and `--push`. The island is in a cgroup of 4 GB, which is less than
 * its base. The Hub is a local mock. It needs 41 GB of disk; `--short` uses 1 B parameters and 1.5 GB of memory. An
 * interrupted benchmark resumes at the stage that it was in.
 */
export async function large({ short, json }: BenchOptions): Promise<boolean> {
  const startedAt = new Date();
  const python = findPyTorch();
  if (python === undefined) {
    console.error('This benchmark needs PyTorch. Install it: npm run pytorch');
    return false;
  }
  // The host would otherwise build the dashboard in a child process, which would count as its memory.
  execFileSync(process.execPath, [path.join(PACKAGE_FOLDER, 'scripts/build/build-web.mjs')], { stdio: 'ignore' });
  const folder = path.join(import.meta.dirname, `../../runs/bench/large${short ? '-short' : ''}`);
  const files = syntheticRepository(short ? QWEN3_1B : QWEN3_8B);
  const baseBytes = [...files].reduce((sum, [name, file]) => sum + (/\.safetensors$/.test(name) ? file.length : 0), 0);
  const hub = await MockHub.start(BASE, files);
  const certificate = path.join(folder, 'hub.pem');
  writeFileAtomic(certificate, hub.certificate);
  const variables = {
    HELIOTROPE_PYTHON: python,
    HF_ENDPOINT: hub.endpoint,
    HF_HOME: path.join(folder, 'huggingface'),
    HF_TOKEN: 'hf_mock',
    NODE_EXTRA_CA_CERTS: certificate,
    NO_PROXY: 'localhost,127.0.0.1',
  };
  const setup: Setup = {
    folder,
    hub,
    baseBytes,
    islandBytes: short ? 1.5e9 : 4e9,
    rank: short ? 4 : 16,
    variables,
  };
  const cache = new FigureCache(`${folder}.jsonl`);
  const figures: Figure[] = [];
  try {
    const begin = (): Promise<readonly Figure[]> => {
      for (const role of ['host', 'island']) rmSync(path.join(folder, role), { recursive: true, force: true });
      // The host's copy, the result, and the island's quantized copy with both sides' checkpoints.
      requireDiskSpace('the benchmark', 2.5 * baseBytes, folder, 'Free some space, or use --short.');
      return start(setup);
    };
    figures.push(...(await cache.of('start', begin)));
    figures.push(...(await cache.of('restart', () => restart(setup))));
    figures.push(...(await cache.of('push', () => push(setup))));
  } finally {
    hub.close();
  }
  rmSync(folder, { recursive: true, force: true });
  publish('large', startedAt, figures, json);
  return true;
}
