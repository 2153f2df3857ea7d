import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { DEFAULT_SPILL_MB } from '../../src/util/floats.ts';
import { FigureCache } from '../common/figure-cache.ts';
import { type Figure, publish } from '../common/figures.ts';
import { findPyTorch } from '../common/pytorch.ts';
import { type BenchOptions, chosen } from '../common/sections.ts';
import { type SizeCase, walk } from './workflow.ts';

/**
 * `npm run bench memory`: peak memory with base models from the Hugging Face Hub, through training, stop and resume
 * and export. Without `--short` it also checks `sample`, `eval`, the dry run's estimates, that a resumed run is
 * bit-identical, and that other tools read the exports. Select a case with `--only 135m`, `--only 360m-lora`, …; an
 * interrupted benchmark resumes at the next case. 1.7b-lora needs 20 GB of disk.
 */
const smol = (size: string): string => `HuggingFaceTB/SmolLM2-${size}`;
const lora = { rank: 8, alpha: 16 };
const FULL = { model: { base: smol('135M') }, maxGB: { island: 3.5, coordinator: 1.8 } };
const QLORA = {
  model: { base: smol('360M'), lora, quantization: 'int8' },
  recompute: true,
  islands: 1,
  maxGB: { island: 1.2 },
};
const LARGE = {
  recompute: true,
  model: { base: smol('1.7B'), lora, quantization: 'int8' },
  islands: 1,
  maxGB: { island: 4, coordinator: 4, command: 4 },
};
const CASES: Readonly<Record<string, SizeCase>> = {
  gpt2: { model: { base: 'distilbert/distilgpt2' } },
  '135m': FULL,
  '135m-pytorch': { ...FULL, engine: 'pytorch', islands: 1 },
  '135m-lora': { model: { base: smol('135M'), lora } },
  '360m-lora': QLORA,
  '360m-lora-pytorch': { ...QLORA, engine: 'pytorch' },
  '1.7b-lora': LARGE,
  '1.7b-lora-pytorch': { ...LARGE, engine: 'pytorch' },
};
const SHORT = ['135m', '135m-pytorch', '360m-lora', '1.7b-lora'];

export async function memory({ short, json, only }: BenchOptions): Promise<boolean> {
  const startedAt = new Date();
  const cases = chosen(
    Object.keys(CASES).map((id) => ({ id })),
    short && only.length === 0 ? SHORT : only,
  );
  if (cases === undefined) return false;
  // The targets are for a machine without memory to spare, where exchange state is on disk.
  process.env.HELIOTROPE_SPILL_MB ??= String(DEFAULT_SPILL_MB);
  const names = cases.map(({ id }) => id);
  const python = names.some((name) => CASES[name]!.engine === 'pytorch') ? findPyTorch() : undefined;
  if (python !== undefined) process.env.HELIOTROPE_PYTHON = python;
  const measurable = names.filter((name) => CASES[name]!.engine !== 'pytorch' || python !== undefined);
  const cache = new FigureCache(
    path.join(import.meta.dirname, `../../runs/bench/memory${short ? '-short' : ''}.jsonl`),
  );
  const figures: Figure[] = [];
  for (const name of measurable) figures.push(...(await cache.of(name, () => measure(name, short))));
  publish('memory', startedAt, figures, json);
  if (measurable.length < names.length) console.error('The PyTorch cases were skipped. Install it: npm run pytorch');
  return measurable.length === names.length;
}

async function measure(name: string, short: boolean): Promise<readonly Figure[]> {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-memory-'));
  try {
    return await walk(folder, name, CASES[name]!, short);
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}
