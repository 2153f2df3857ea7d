/** Memory, traffic and host synchronizations of the PyTorch engine on a fake GPU. `bench gpu` has the speeds. */
import path from 'node:path';
import { FigureCache } from '../common/figure-cache.ts';
import type { Figure } from '../common/figures.ts';
import { findPyTorch } from '../common/pytorch.ts';
import { type BenchOptions, runSections } from '../common/sections.ts';
import { disagreements, quotedPlan } from './agreement.ts';
import { GRID, MXFP4, nameOf } from './cases.ts';
import { type Case, fits, type Trace, Tracer, tracedBytes } from './tracer.ts';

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
  'gpt-oss-20b-on-24gb': { model: 'gpt-oss-20b', cardGiB: 24, context: 4_096, changes: MXFP4 },
};
/** Traced for `TRAFFIC` with the same plan and the layers of release 85a741d3. */
const EARLIER_TRAFFIC_GB = 294;
const TRAFFIC: Case = { model: 'qwen3-8b', cardGiB: 24, context: 2_048 };
const CACHE = path.resolve(import.meta.dirname, '../../.heliotrope/bench/gpu-trace.jsonl');

function figure(id: string, value: number, unit: string, note: string, target?: [text: string, met: boolean]): Figure {
  const [text = null, met = null] = target ?? [];
  return { id: `gpu-trace.${id}`, value, unit, target: text, met, note: `traced; ${note}` };
}

/** Planned over traced peak, which has a target if anything accepts the case; and whether all estimates agree. */
function gridFigures(which: Case, trace: Trace): readonly Figure[] {
  const id = `grid.${nameOf(which)}`;
  const differences = disagreements(which, trace).map((what) =>
    figure(`${id}.disagreement`, 1, DISAGREEMENT, what, ['none', false]),
  );
  if (trace.refusal !== undefined) {
    const target = quotedPlan(which, trace.job) === undefined ? undefined : (['fits', false] as [string, boolean]);
    return [figure(id, trace.minBytes / 1e9, 'GB', 'refused; this is the least that it needs', target), ...differences];
  }
  const note = `${(tracedBytes(trace) / 1e9).toFixed(1)} GB; ${trace.plan}`;
  return [figure(id, trace.plannedBytes / tracedBytes(trace), '×', note, ['fits', fits(trace)]), ...differences];
}
const DISAGREEMENT = 'disagreement';

async function grid(tracer: Tracer, cases: readonly Case[]): Promise<readonly Figure[]> {
  const [cache, rows] = [new FigureCache(CACHE), [] as Figure[]];
  for (const each of cases)
    rows.push(...(await cache.of(JSON.stringify(each), async () => gridFigures(each, await tracer.trace(each)))));
  const differing = rows.filter(({ unit }) => unit === DISAGREEMENT).length;
  const accepted = rows.filter(({ met, unit }) => met !== null && unit !== DISAGREEMENT);
  const fitting = accepted.filter(({ met }) => met).length;
  const ratios = rows.filter(({ unit }) => unit === '×').map(({ value }) => value);
  const [min, max] = [Math.min(...ratios), Math.max(...ratios)];
  return [
    ...rows,
    figure('accepted-fit', fitting, `of ${accepted.length}`, `with validation; ${cases.length} cases`, [
      'all',
      fitting === accepted.length,
    ]),
    figure('plan-error', max, '×', `the largest; the smallest is ${min.toFixed(3)}`, [
      '1.0 to 1.2',
      min >= 1 && max <= 1.2,
    ]),
    figure('disagreements', differing, '', 'between the engine, `plan` and the market', ['0', differing === 0]),
  ];
}

async function large(tracer: Tracer): Promise<readonly Figure[]> {
  const figures: Figure[] = [];
  for (const [id, each] of Object.entries(LARGE)) {
    const trace = await tracer.trace(each);
    const note = `${each.context} tokens; ${trace.refusal ?? trace.plan}`;
    figures.push(
      figure(id, (trace.refusal === undefined ? tracedBytes(trace) : trace.minBytes) / 1e9, 'GB', note, [
        'fits',
        fits(trace),
      ]),
    );
  }
  return figures;
}

async function waste(tracer: Tracer): Promise<readonly Figure[]> {
  const [ours, baseline] = [
    await tracer.trace({ ...TRAFFIC, whole: true, flash: true }),
    await tracer.trace({ ...TRAFFIC, baseline: true }),
  ];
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
    figure('moe-syncs', syncs, 'per layer', `two layers of Qwen3-30B-A3B; ${moe.plan}`, ['≤ 4', syncs <= 4]),
  ];
}

export async function gpuTrace(options: BenchOptions): Promise<boolean> {
  const python = findPyTorch();
  if (python === undefined) {
    console.error('PyTorch was not found. Install it: npm run pytorch');
    return false;
  }
  const tracer = new Tracer(python);
  const sections = [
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
