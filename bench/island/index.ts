import path from 'node:path';
import { describeEngine } from '../../src/coordinator/report/engine-text.ts';
import { quantizationOf } from '../../src/ml/layout/layout.ts';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';
import { fastestCpuPrecision } from '../common/cpu-precision.ts';
import { type Figure, publish } from '../common/figures.ts';
import { findPyTorch } from '../common/pytorch.ts';
import { type BenchOptions, chosen } from '../common/sections.ts';
import { runBaseline } from './baseline.ts';
import type { Measurement } from './measurement.ts';
import { pauseFigures } from './pause.ts';
import { compareQuantizations } from './quantization.ts';
import { type IslandRun, runIsland } from './whole-island.ts';

/**
 * `npm run bench island`: a whole island beside a plain transformers and PEFT loop, in turn, with the island's batch,
 * context, optimizer, adapters and threads. Both use the CPU; `bench gpu` has the GPU. The loop uses the faster of
 * float32 and bfloat16. Neither side validates or saves while it is timed.
 *
 * Settings are the defaults, except for the length of rounds. They are at most the shortest default, so merges
 * weigh more than in a long run.
 */
const BASE = 'HuggingFaceTB/SmolLM2-135M';
const TEXT = path.join(PACKAGE_FOLDER, 'data/austen/persuasion.txt');
const SECTIONS = [
  { id: 'lora', model: { base: BASE, lora: {} }, target: 1.5 },
  { id: 'full', model: { base: BASE }, target: 1.1 },
] as const;
/** The largest relative increase of the held-out loss that a quantized run may have. */
const MAX_LOSS_INCREASE = 0.01;

interface Length {
  /** Timed rounds of the island, which follow a warm-up round of one step. */
  readonly rounds: number;
  readonly innerSteps: Readonly<Record<(typeof SECTIONS)[number]['id'], number>>;
  /** The baseline has no merges, so its rounds may be shorter. */
  readonly baseline: { readonly rounds: number; readonly steps: number };
  readonly heldOutTokens: number;
  readonly batch?: number;
}

const LENGTHS = {
  long: { rounds: 2, innerSteps: { lora: 2, full: 5 }, baseline: { rounds: 3, steps: 1 }, heldOutTokens: 2_048 },
  short: {
    rounds: 2,
    innerSteps: { lora: 2, full: 2 },
    baseline: { rounds: 3, steps: 1 },
    heldOutTokens: 512,
    batch: 1,
  },
} as const satisfies Record<string, Length>;

export async function island(options: BenchOptions): Promise<boolean> {
  const startedAt = new Date();
  const others = [{ id: 'quantization' }, { id: 'pause' }] as const;
  const sections = chosen([...SECTIONS, ...others], options.only);
  if (sections === undefined) return false;
  const python = findPyTorch();
  if (python === undefined) {
    console.error(
      'The baseline needs PyTorch, transformers and PEFT: run `npm run pytorch`, or set HELIOTROPE_PYTHON.',
    );
    return false;
  }
  const length: Length = LENGTHS[options.short ? 'short' : 'long'];
  const figures: Figure[] = [];
  for (const section of sections) {
    if (section.id === 'quantization') figures.push(...(await compareQuantizations(TEXT, python, options.short)));
    else if (section.id === 'pause') figures.push(...(await pauseFigures(TEXT, python, options.short)));
    else figures.push(...(await compare(section, length, python)));
  }
  publish('island', startedAt, figures, options.json);
  return true;
}

async function compare(
  { id, model, target }: (typeof SECTIONS)[number],
  length: Length,
  python: string,
): Promise<readonly Figure[]> {
  const figure = (name: string, value: number, unit: string, note = ''): Figure => ({
    ...{ id: `island.${id}.${name}`, value, unit, target: null, met: null, note },
  });
  const figuresOf = (who: string, { tokensPerS, peakMemoryBytes, powerW }: Measurement, note: string) => [
    figure(`${who}tokens-per-s`, tokensPerS, 'tokens/s', note),
    figure(`${who}memory`, peakMemoryBytes / 1e9, 'GB', 'peak'),
    ...(powerW === undefined ? [] : [figure(`${who}energy`, powerW / tokensPerS, 'J/token', 'RAPL')]),
  ];

  const innerSteps = length.innerSteps[id];
  console.error(`${id}: the island …`);
  const ours = await runIsland(runFileOf(model, innerSteps, length));
  const { job, engine, threads, summary } = ours;

  console.error(`${id}: the PyTorch loop …`);
  const { batch, context, inner } = job;
  const { precision, note } = fastestCpuPrecision(python, BASE);
  const same = { batch, context, inner, lora: job.model.lora, precision, threads };
  const theirs = await runBaseline(python, { base: BASE, text: TEXT, ...same, ...length.baseline });
  if (theirs.trained !== summary.trainedParameters)
    throw new Error(`The baseline trains ${theirs.trained} parameters, but the island ${summary.trainedParameters}.`);

  const frozen = summary.parameters - summary.trainedParameters;
  const isQuantized = quantizationOf(job, frozen) === 'int8';
  const ratio = ours.tokensPerS / theirs.tokensPerS;
  const setting = `${batch} × ${context} tokens, ${inner.optimizer}, ${threads} threads`;
  const figures = [
    ...figuresOf('', ours, `${describeEngine(engine)}${isQuantized ? ', int8 base' : ''}; ${setting}`),
    ...figuresOf('pytorch.', theirs, `${theirs.versions}, ${precision} (${note})`),
    {
      ...figure('ratio-to-pytorch', ratio, '×', `whole rounds of ${innerSteps} steps`),
      ...{ target: `≥ ${target}`, met: ratio >= target },
    },
    figure('step-ratio-to-pytorch', ours.stepTokensPerS / theirs.tokensPerS, '×', 'without merges'),
  ];
  if (!isQuantized) return figures;

  console.error(`${id}: the island without quantization …`);
  const plain = await runIsland(runFileOf({ ...model, quantization: 'none' }, innerSteps, length));
  const lossOf = (run: IslandRun): number => run.summary.validationLoss.after!;
  const increase = lossOf(ours) / lossOf(plain) - 1;
  const losses = `held out after ${summary.steps} steps: ${lossOf(ours).toFixed(4)} with int8, ${lossOf(plain).toFixed(4)} without`;
  return [
    ...figures,
    ...figuresOf('unquantized.', plain, ''),
    figure('unquantized.ratio-to-pytorch', plain.tokensPerS / theirs.tokensPerS, '×'),
    {
      ...figure('loss-increase', 100 * increase, '%', losses),
      ...{ target: `≤ ${100 * MAX_LOSS_INCREASE}`, met: increase <= MAX_LOSS_INCREASE },
    },
  ];
}

const runFileOf = (model: object, innerSteps: number, { rounds, heldOutTokens, batch }: Length) => ({
  data: TEXT,
  model,
  ...(batch === undefined ? {} : { batch }),
  // A single island would not compress its updates, as one of several does.
  outer: { innerSteps, startSteps: 1, upCodec: 'int4', downCodec: 'int4' },
  stop: { steps: 1 + rounds * innerSteps },
  // Only the first and the last model are validated and saved.
  evaluation: { everyMerges: 1_000, tokens: heldOutTokens },
  checkpoints: { everyMerges: 1_000, keepBest: false },
  sample: { tokens: 1 },
});
