import { readdirSync } from 'node:fs';
import path from 'node:path';
import { gpuNumber, gpuQuery, gpuRows } from '../../../util/nvidia-smi.ts';

export interface Gpu {
  readonly index: number;
  readonly name: string;
  /** Power draw in W; undefined if this GPU does not report it, or reports an impossible value. */
  readonly powerW: number | undefined;
  /** Current power limit, W. */
  readonly limitW: number | undefined;
}

export const NVIDIA_QUERY = gpuQuery('index,name,power.draw,enforced.power.limit');

const MAX_LAPTOP_GPU_W = 300;

/** Parses lines such as `0, NVIDIA GeForce RTX 3090, 118.43, 350.00`, with `[N/A]` or `[Not Supported]` if unknown. */
export function parseNvidia(output: string): readonly Gpu[] {
  return gpuRows(output).flatMap((row) => {
    const [index, powerW, limitW] = [row[0], row.at(-2), row.at(-1)].map(gpuNumber);
    if (index === undefined || row.length < 4) return [];
    const name = row.slice(1, -2).join(', ');
    // Some laptop GPUs report about 590 W while they idle.
    const maxW = limitW ? 2 * limitW : /Laptop/.test(name) ? MAX_LAPTOP_GPU_W : Number.POSITIVE_INFINITY;
    return { index, name, powerW: (powerW ?? 0) > maxW ? undefined : powerW, limitW };
  });
}

/** How many GPUs NVIDIA's Linux driver has bound; 0 on other systems. */
export function nvidiaDriverGpus(root: string): number {
  try {
    return readdirSync(path.join(root, 'proc/driver/nvidia/gpus')).length;
  } catch {
    return 0;
  }
}
