import { execFileSync } from 'node:child_process';
import path from 'node:path';

export interface CpuPrecision {
  readonly precision: 'float32' | 'bfloat16';
  /** The measurement, for a figure's note. */
  readonly note: string;
}

/** Measures in which precision PyTorch trains `base` faster on this CPU. */
export function fastestCpuPrecision(python: string, base: string): CpuPrecision {
  const output = execFileSync(python, [path.join(import.meta.dirname, 'cpu_precision.py'), base], { encoding: 'utf8' });
  const { float32, bfloat16 } = JSON.parse(output) as Record<CpuPrecision['precision'], number>;
  return {
    precision: bfloat16 < float32 ? 'bfloat16' : 'float32',
    note: `a bfloat16 layer takes ${(bfloat16 / float32).toPrecision(2)} × the time of float32`,
  };
}
