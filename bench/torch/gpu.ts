import { spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import type { Figure } from '../common/figures.ts';
import { program, pythonIsland } from './hosted.ts';

/** Output of python/bench/gpu.py. */
interface Found {
  readonly card: string;
  readonly rows: readonly {
    readonly what: string;
    readonly tokensPerS: number;
    readonly ofAlone: number;
    readonly ofPeak: number;
  }[];
}

const HAS_GPU = 'import sys, torch; sys.exit(not torch.cuda.is_available())';

/**
 * GPU throughput of one island that merges continuously, and of two that share the GPU, relative to a plain training
 * loop.
 */
export async function gpu(python: string, short: boolean): Promise<readonly Figure[]> {
  if (spawnSync(python, ['-c', HAS_GPU]).status !== 0) {
    console.error('gpu: skipped because PyTorch found no GPU. On a GPU machine, run: python3 python/bench/gpu.py');
    return [];
  }
  console.error('gpu: up to eight minutes …');
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-gpu-'));
  const file = path.join(folder, 'found.json');
  try {
    await pythonIsland(python, [program('gpu'), ...(short ? ['--tiny'] : []), '--json', file]).said;
    const { card, rows } = JSON.parse(readFileSync(file, 'utf8')) as Found;
    return rows.map(({ what, tokensPerS, ofAlone, ofPeak }) => ({
      id: `torch.gpu.${what.replace(' ', '-')}`,
      value: tokensPerS,
      unit: 'tokens/s',
      target: null,
      met: null,
      note: `${(100 * ofAlone).toFixed(1)} % of a plain loop, ${(100 * ofPeak).toFixed(1)} % of the GPU's peak; ${card}`,
    }));
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}
