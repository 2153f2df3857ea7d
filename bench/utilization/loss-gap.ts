/**
 * `utilization.mixed.loss-gap`: what the measured schedule costs in loss. A small Llama is really trained, in virtual
 * time, by the real coordinator, islands and codecs: once on four islands with speeds 1:2:4:8, and once on four equal
 * islands that wait for every merge. Both train on the same number of tokens.
 *
 * Steps and exchanges take as long as in `mixed.lora`, so that the schedule makes the same kind of decisions.
 */
import path from 'node:path';
import { openLearning } from '../../src/api/launch/simulated/open-learning.ts';
import { trainWorld } from '../../src/api/simulate/simulation.ts';
import type { WorldOutcome } from '../../src/api/simulate/world/description.ts';
import { resolveRunFile } from '../../src/coordinator/config/run-file.ts';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';
import type { Figure } from '../common/figures.ts';
import type { BenchOptions } from '../common/sections.ts';

const MAX_GAP_PERCENT = 2;
const SLOWDOWNS = [8, 4, 2, 1];
const NAMES = SLOWDOWNS.map((_, i) => `island-${i + 1}`);
/** 2,048 tokens at 30,000 tokens/s. */
const FASTEST_STEP_MS = 68;
/** Ten minutes at these speeds. */
const STEPS = 4_200;
const SHORT_STEPS = 1_000;
/** The links are slowed so that the small model's update takes as long as a LoRA adapter of SmolLM2-135M in int4. */
const ADAPTER_BITS = 4 * 2.4e6;
const LINK = { upBitsPerS: 20e6, downBitsPerS: 100e6, roundTripMs: 80 };
const HEARTBEAT_TIMEOUT_MS = 15_000;

async function train(seed: number, steps: number, schedule: 'measured' | 'fixed'): Promise<WorldOutcome> {
  const file = {
    model: { layers: 1, width: 32, heads: 2 },
    tokenizer: { vocabularySize: 320 },
    data: 'data/austen/*.txt',
    context: 32,
    ...{ islands: NAMES.length, seed, stop: { steps }, outer: { schedule } },
    evaluation: { everyMerges: 1_000_000, tokens: 131_072 },
  };
  const job = resolveRunFile(JSON.stringify(file), path.join(PACKAGE_FOLDER, 'loss-gap.yaml'), PACKAGE_FOLDER);
  const { learning, run, measured, close } = await openLearning(
    job,
    PACKAGE_FOLDER,
    NAMES,
    undefined,
    HEARTBEAT_TIMEOUT_MS,
  );
  const scale = ((run.outer.upCodec === 'int2' ? 2 : 4) * run.parameters) / ADAPTER_BITS;
  const link = { ...LINK, upBitsPerS: scale * LINK.upBitsPerS, downBitsPerS: scale * LINK.downBitsPerS };
  const islands = NAMES.map((name, i) => ({
    ...{ name, ...link },
    stepMs: FASTEST_STEP_MS * (schedule === 'measured' ? SLOWDOWNS[i]! : 1),
  }));
  try {
    const host = { upBitsPerS: 1e9, downBitsPerS: 1e9 };
    const outcome = await trainWorld({ run: { ...run, more: { ...run.more, measured } }, host, islands }, learning);
    if (outcome.status !== 'finished') throw new Error(`the run ${outcome.status}: ${outcome.reason}`);
    return outcome;
  } finally {
    await close();
  }
}

const lossOf = ({ curve }: WorldOutcome): number => curve!.at(-1)!.loss;
const mean = (values: readonly number[]): number => values.reduce((sum, value) => sum + value, 0) / values.length;

export async function lossGap({ short }: BenchOptions): Promise<readonly Figure[]> {
  const steps = short ? SHORT_STEPS : STEPS;
  const pairs: { readonly mixed: WorldOutcome; readonly equal: WorldOutcome }[] = [];
  for (const seed of short ? [1] : [1, 2, 3]) {
    const [mixed, equal] = [await train(seed, steps, 'measured'), await train(seed, steps, 'fixed')];
    console.error(`  seed ${seed}: mixed ${lossOf(mixed).toFixed(4)}, equal ${lossOf(equal).toFixed(4)}`);
    pairs.push({ mixed, equal });
  }
  const of = (side: 'mixed' | 'equal', figure: (outcome: WorldOutcome) => number): number =>
    mean(pairs.map((pair) => figure(pair[side])));
  const tokens = of('mixed', (run) => run.mergedTokens) / of('equal', (run) => run.mergedTokens);
  if (Math.abs(tokens - 1) > 0.001) throw new Error(`the mixed islands merged ${tokens} times the equal ones' tokens`);
  const gap = 100 * (of('mixed', lossOf) / of('equal', lossOf) - 1);
  const busy = Math.min(...pairs.flatMap(({ mixed }) => mixed.islands.map(({ computingShare }) => computingShare)));
  const sides = (['mixed', 'equal'] as const).map(
    (side) => `${side} ${of(side, lossOf).toFixed(4)} in ${of(side, (run) => run.merges).toFixed(0)} merges`,
  );
  return [
    {
      ...{ id: 'utilization.mixed.loss-gap', value: gap, unit: '%' },
      ...{ target: `≤ ${MAX_GAP_PERCENT}`, met: gap <= MAX_GAP_PERCENT },
      note: `real training in virtual time; ${steps} steps, seeds: ${pairs.length}; ${sides.join(', ')}; least busy island ${(100 * busy).toFixed(0)} %`,
    },
  ];
}
