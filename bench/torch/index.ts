import type { Figure } from '../common/figures.ts';
import { findPyTorch } from '../common/pytorch.ts';
import { type BenchOptions, runSections } from '../common/sections.ts';
import { codecs } from './codecs.ts';
import { gpu } from './gpu.ts';
import { kills } from './kills.ts';
import { memory } from './memory.ts';
import { merge } from './merge.ts';
import { mixed } from './mixed.ts';
import { overhead } from './overhead.ts';

/** Benchmarks of the Python island, one file per part. */
const PARTS: Readonly<Record<string, (python: string, short: boolean) => Promise<readonly Figure[]>>> = {
  overhead,
  memory,
  codecs,
  merge,
  mixed,
  kills,
  gpu,
};

export async function torch(options: BenchOptions): Promise<boolean> {
  const python = findPyTorch();
  if (python === undefined) {
    console.error('PyTorch was not found. Install it: npm run pytorch');
    return false;
  }
  const sections = Object.entries(PARTS).map(([id, measure]) => ({
    id,
    figures: () => measure(python, options.short),
  }));
  return runSections('torch', sections, options);
}
