/** The GPU memory of a sharded rank, traced on fake CUDA tensors. No figure here is a speed. */
import { execFile } from 'node:child_process';
import path from 'node:path';
import { promisify } from 'node:util';
import type { Figure } from '../common/figures.ts';

/** `Case` in python/tests/gpu_trace/sharded.py. */
export interface ShardedCase {
  readonly ranks: number;
  /** Default: the smallest card that preflight accepts. */
  readonly cardGiB?: number;
  readonly optimizer: 'adamw' | 'muon';
  readonly layers?: number;
  readonly context?: number;
  readonly tied?: boolean;
}

export interface ShardedTrace {
  readonly parameters: number;
  readonly plan: string;
  readonly freeBytes: number;
  readonly plannedBytes: number;
  /** Held between steps. */
  readonly stateBytes: number;
  readonly buildPeakBytes: number;
  readonly peakBytes: number;
  readonly validationPeakBytes: number;
}

const PYTHON_FOLDER = path.resolve(import.meta.dirname, '../../python');

/** Needs Linux and c++. */
export async function traceSharded(python: string, which: ShardedCase): Promise<ShardedTrace> {
  const env = { ...process.env, PYTHONPATH: path.join(PYTHON_FOLDER, 'src') };
  const words = ['-m', 'tests.gpu_trace.sharded', JSON.stringify(which)];
  return JSON.parse((await promisify(execFile)(python, words, { cwd: PYTHON_FOLDER, env })).stdout) as ShardedTrace;
}

/** `pretraining.10b-on-8x80gb.OPTIMIZER`: the peak of one device while it builds, trains and validates. */
export async function tenBillionTraced(python: string): Promise<readonly Figure[]> {
  const figures: Figure[] = [];
  for (const optimizer of ['adamw', 'muon'] as const) {
    const trace = await traceSharded(python, { ranks: 8, cardGiB: 80, optimizer });
    const peakBytes = Math.max(trace.buildPeakBytes, trace.peakBytes, trace.validationPeakBytes);
    const gb = (bytes: number): string => `${(bytes / 1e9).toFixed(1)} GB`;
    figures.push({
      id: `pretraining.10b-on-8x80gb.${optimizer}`,
      value: peakBytes / 1e9,
      unit: 'GB',
      target: `≤ ${gb(trace.freeBytes)}`,
      met: peakBytes <= trace.freeBytes,
      note:
        `traced; ${(trace.parameters / 1e9).toFixed(1)} B parameters, 8,192 tokens; ${gb(trace.plannedBytes)} planned, ` +
        `${gb(trace.stateBytes)} between steps; ${trace.plan}`,
    });
  }
  return figures;
}
