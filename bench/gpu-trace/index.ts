/** Memory, traffic and host synchronizations of the PyTorch engine on a fake GPU. No figure here is a speed. */
import path from 'node:path';
import { FigureCache } from '../common/figure-cache.ts';
import type { Figure } from '../common/figures.ts';
import { findPyTorch } from '../common/pytorch.ts';
import { type BenchOptions, runSections } from '../common/sections.ts';
import { type Case, fits, quotedBytes, type Trace, Tracer } from './tracer.ts';

const MODELS = [
  'gemma-3-4b',
  'qwen3-8b',
  'qwen3.5-9b',
  'gemma-3-12b',
  'gpt-oss-20b',
  'qwen3-30b-a3b',
  'qwen3-32b',
  'llama-3.3-70b',
];
const GRID: readonly Case[] = MODELS.flatMap((model) =>
  [512, 2_048, 4_096, 16_384].flatMap((context) => [8, 12, 16, 24].map((cardGiB) => ({ model, cardGiB, context }))),
);
const SHORT_GRID: readonly Case[] = [
  { model: 'qwen3-8b', cardGiB: 8, context: 2_048 },
  { model: 'qwen3-8b', cardGiB: 24, context: 512 },
  { model: 'gemma-3-4b', cardGiB: 12, context: 16_384 },
  { model: 'qwen3-32b', cardGiB: 24, context: 4_096 },
  { model: 'llama-3.3-70b', cardGiB: 8, context: 16_384 },
];
const LARGE: Readonly<Record<string, Case>> = {
  '32b-on-12gb': { model: 'qwen3-32b', cardGiB: 12, context: 2_048 },
  '70b-on-24gb': { model: 'llama-3.3-70b', cardGiB: 24, context: 2_048 },
  'gpt-oss-20b-on-24gb': { model: 'gpt-oss-20b', cardGiB: 24, context: 4_096 },
};
/** Traced for `TRAFFIC` with the same plan and the layers of release 85a741d3. */
const EARLIER_TRAFFIC_GB = 294;
const TRAFFIC: Case = { model: 'qwen3-8b', cardGiB: 24, context: 2_048 };
const CACHE = path.resolve(import.meta.dirname, '../../.heliotrope/bench/gpu-trace.jsonl');

function figure(id: string, value: number, unit: string, note: string, target?: [text: string, met: boolean]): Figure {
  const [text = null, met = null] = target ?? [];
  return { id: `gpu-trace.${id}`, value, unit, target: text, met, note: `traced; ${note}` };
}

/** Planned over traced peak. Its target is met if the case fits, without streaming where a quote accepts it. */
function gridFigures({ model, cardGiB, context }: Case, trace: Trace): readonly Figure[] {
  const id = `grid.${model}.${cardGiB}gib.${context}`;
  const isQuoted = quotedBytes(trace) <= cardGiB * 2 ** 30;
  if (trace.refusal !== undefined)
    return [figure(id, 0, 'refused', 'preflight refuses it', isQuoted ? ['fits as quoted', false] : undefined)];
  const isMet = fits(trace) && !(isQuoted && trace.streamedLayers > 0);
  const note = `${(trace.peakBytes / 1e9).toFixed(1)} GB; ${trace.plan}`;
  return [figure(id, trace.plannedBytes / trace.peakBytes, '×', note, [isQuoted ? 'fits as quoted' : 'fits', isMet])];
}

async function grid(tracer: Tracer, cases: readonly Case[]): Promise<readonly Figure[]> {
  const [cache, rows] = [new FigureCache(CACHE), [] as Figure[]];
  for (const each of cases)
    rows.push(...(await cache.of(JSON.stringify(each), async () => gridFigures(each, await tracer.trace(each)))));
  const accepted = rows.filter(({ met }) => met !== null);
  const fitting = accepted.filter(({ met }) => met).length;
  const ratios = rows.filter(({ unit }) => unit === '×').map(({ value }) => value);
  const [min, max] = [Math.min(...ratios), Math.max(...ratios)];
  return [
    ...rows,
    figure('accepted-fit', fitting, `of ${accepted.length}`, 'with validation', ['all', fitting === accepted.length]),
    figure('plan-error', max, '×', `the largest; the smallest is ${min.toFixed(3)}`, [
      '1.0 to 1.2',
      min >= 1 && max <= 1.2,
    ]),
  ];
}

async function large(tracer: Tracer): Promise<readonly Figure[]> {
  const figures: Figure[] = [];
  for (const [id, each] of Object.entries(LARGE)) {
    const trace = await tracer.trace(each);
    const note = `${each.context} tokens; ${trace.refusal ?? trace.plan}`;
    figures.push(figure(id, (trace.peakBytes ?? 0) / 1e9, 'GB', note, ['fits', fits(trace)]));
  }
  return figures;
}

async function waste(tracer: Tracer): Promise<readonly Figure[]> {
  const [ours, baseline] = [await tracer.trace(TRAFFIC), await tracer.trace({ ...TRAFFIC, baseline: true })];
  const [oursGB, baselineGB] = [ours.trafficBytes / 1e9, baseline.trafficBytes / 1e9];
  // A card this small checkpoints both layers, which routes their tokens twice.
  const moe = await tracer.trace({ model: 'qwen3-30b-a3b', cardGiB: 3.5, context: 2_048, layers: 2, whole: true });
  const [syncs, peft] = [moe.syncs / moe.layers, 'transformers with PEFT, without checkpointing'];
  return [
    figure('memory-traffic', oursGB, 'GB', `Qwen3-8B, 2,048 tokens; ${ours.plan}`, [
      `≤ ${EARLIER_TRAFFIC_GB / 2}, and below the baseline`,
      oursGB <= EARLIER_TRAFFIC_GB / 2 && oursGB < baselineGB,
    ]),
    figure('memory-traffic.baseline', baselineGB, 'GB', peft),
    figure('operators', ours.operators, 'operators', 'the same step'),
    figure('operators.baseline', baseline.operators, 'operators', peft),
    figure('moe-syncs', syncs, 'per layer', `two layers of Qwen3-30B-A3B; ${moe.plan}`, ['≤ 4', syncs <= 4]),
  ];
}

/** Prints the table of docs/guides/gpus.md. */
async function table(tracer: Tracer): Promise<readonly Figure[]> {
  const cards = [8, 12, 16, 24];
  const lines = [['Model', ...cards.map((size) => `${size} GB`)], Array(cards.length + 1).fill('---')];
  for (const model of MODELS) {
    lines.push([model]);
    for (const cardGiB of cards) {
      const { refusal, bits, streamedLayers } = await tracer.trace({ model, cardGiB, context: 2_048, planOnly: true });
      const format = { 16: 'bfloat16', 8: 'int8', 4: 'NF4' }[bits];
      lines.at(-1)!.push(refusal !== undefined ? 'no' : streamedLayers > 0 ? 'streamed' : format);
    }
  }
  console.log(`${lines.map((cells) => `| ${cells.join(' | ')} |`).join('\n')}\n`);
  return [];
}

export async function gpuTrace(options: BenchOptions): Promise<boolean> {
  const python = findPyTorch();
  if (python === undefined) {
    console.error('PyTorch was not found. Install it: npm run pytorch');
    return false;
  }
  const tracer = new Tracer(python);
  const sections = [
    { id: 'table', figures: () => table(tracer) },
    { id: 'large', figures: () => large(tracer) },
    { id: 'waste', figures: () => waste(tracer) },
    { id: 'grid', figures: () => grid(tracer, options.short ? SHORT_GRID : GRID) },
  ];
  try {
    return await runSections('gpu-trace', sections, options);
  } finally {
    tracer.close();
  }
}
