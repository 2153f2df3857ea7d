import { type Figure, publish } from '../common/figures.ts';
import { findPyTorch } from '../common/pytorch.ts';
import { codecs } from './codecs.ts';
import { gpu } from './gpu.ts';
import { kills } from './kills.ts';
import { memory } from './memory.ts';
import { merge } from './merge.ts';
import { mixed } from './mixed.ts';
import { overhead } from './overhead.ts';
import { torchft } from './torchft.ts';

/** Benchmarks of PyTorch islands, one file per part. */
const PARTS: Readonly<Record<string, (python: string, short: boolean) => Promise<readonly Figure[]>>> = {
  overhead,
  memory,
  codecs,
  merge,
  mixed,
  torchft,
  kills,
  gpu,
};

export async function torch({
  short,
  json,
  only,
}: {
  readonly short: boolean;
  readonly json: string | undefined;
  readonly only: readonly string[];
}): Promise<boolean> {
  const startedAt = new Date();
  const unknown = only.find((name) => !Object.hasOwn(PARTS, name));
  if (unknown !== undefined) {
    console.error(`Unknown part ${unknown}. --only takes one of ${Object.keys(PARTS).join(', ')}.`);
    return false;
  }
  const python = findPyTorch();
  if (python === undefined) {
    console.error('PyTorch was not found. Install it: npm run pytorch');
    return false;
  }
  const figures: Figure[] = [];
  for (const [name, measure] of Object.entries(PARTS))
    if (only.length === 0 || only.includes(name)) figures.push(...(await measure(python, short)));
  publish('torch', startedAt, figures, json);
  return true;
}
