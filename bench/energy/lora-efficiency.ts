/**
 * Scaling efficiency of a fine-tune whose islands share its steps, as a scheduled job's do. The small model of
 * `npm run bench quality` is pretrained on Austen, and then gets LoRA on Moby-Dick for less than one epoch. The training
 * is real, and the islands run in virtual time.
 */

import { openCorpus } from '../../deprecated/open-corpus.ts';
import { type BatchSource, batchesOf } from '../../src/data/batches.ts';
import { tokenize } from '../../src/data/text/tokenized-text.ts';
import { criticalIslands, speedupOf } from '../../src/energy/schedule/returns.ts';
import { fragmentsOf } from '../../src/island/core/layout.ts';
import { nodeRuntime } from '../../src/ml/engine/node-runtime.ts';
import { type LanguageConfig, loraTargetsOf, parametersOf } from '../../src/ml/models/model.ts';
import { initializeParameters, type ParameterArrays } from '../../src/ml/tensor/parameters.ts';
import { Trainer } from '../../src/ml/training/trainer.ts';
import { chooseSettings } from '../../src/outer/strategies.ts';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';
import { seededRandom } from '../../src/util/random.ts';
import type { Figure } from '../common/figures.ts';
import type { Section } from '../common/sections.ts';
import { materialOf } from '../quality/material.ts';
import { SIZES } from '../quality/trial.ts';
import { runVirtually } from '../quality/virtual-run.ts';
import { timesFor } from './scaling-efficiency.ts';

const ISLANDS = [2, 4];
/** The lengths of one island's runs, as shares of the steps. */
const SHARES = [0.25, 0.35, 0.5, 0.7, 1];
const { batch, context } = SIZES.small;
const material = () => materialOf({ corpus: 'moby-dick', model: 'small' });

export const loraEfficiency: Section = {
  id: 'lora-efficiency',
  figures: ({ short }) => (short ? measure(200, [1]) : measure(800, [1, 2])),
};

export async function measure(steps: number, seeds: readonly number[]): Promise<readonly Figure[]> {
  const base = await pretrain(steps);
  const efficiencies = ISLANDS.map((): number[] => []);
  for (const seed of seeds) {
    const alone: [share: number, loss: number][] = [];
    for (const share of SHARES) alone.push([share, await fineTune(base, Math.round(share * steps), 1, seed)]);
    for (const [i, islands] of ISLANDS.entries())
      efficiencies[i]!.push(100 * timesFor(await fineTune(base, steps, islands, seed), alone));
  }
  return ISLANDS.map((islands, i) => {
    const each = efficiencies[i]!;
    const predicted = (100 * predictedEfficiency(islands, steps)).toFixed(0);
    return {
      id: `energy.returns.lora-efficiency.${islands}`,
      ...{ value: each.reduce((a, b) => a + b) / each.length, unit: '%', target: null, met: null },
      note: `${steps} steps in all; by seed ${each.map((value) => value.toFixed(0)).join(', ')}; the scheduler assumes ${predicted}`,
    };
  });
}

function predictedEfficiency(islands: number, steps: number): number {
  let progress = 0;
  for (let step = 0; step < steps / islands; step++)
    progress += speedupOf(islands, criticalIslands(progress * batch * context, batch * context, true));
  return progress / steps;
}

/** AdamW, which LoRA uses by default on large models, at its default rate for small ones. */
function trainerOf(model: LanguageConfig, parameters: ParameterArrays, totalSteps: number, rate = 0.002) {
  const optimizer = { kind: 'adamw', rate, betas: [0.9, 0.95], epsilon: 1e-8, weightDecay: 0.1 } as const;
  const schedule = { warmUpSteps: Math.min(20, Math.ceil(totalSteps / 10)), totalSteps, finalShare: 0.05 };
  const options = { model, optimizer, schedule, batchSize: batch, clipNorm: 1, threads: 1 };
  return Trainer.create({ ...options, runtime: nodeRuntime() }, parameters);
}

async function pretrain(steps: number): Promise<ParameterArrays> {
  const { model, tokenizer } = material();
  const { training } = openCorpus(['data/austen/*.txt'], PACKAGE_FOLDER, 0.1);
  const source = batchesOf(tokenize(tokenizer, training.documents()).tokens, batch, context, 1);
  const trainer = await trainerOf(model, initializeParameters(parametersOf(model), 1), steps, 0.005);
  for (let step = 0; step < steps; step++) await trainer.step(source(step));
  return trainer.read(trainer.specs.map(({ name }) => name)).finally(() => trainer.release());
}

/** @param steps of all islands together @returns the test loss */
async function fineTune(base: ParameterArrays, steps: number, islands: number, seed: number): Promise<number> {
  const { model: plain, everything, test } = material();
  const model = { ...plain, lora: { rank: 8, alpha: 16, targets: loraTargetsOf(plain) } };
  const initial = new Map([...initializeParameters(parametersOf(model), seed), ...base]);
  const source = batchesOf(everything, batch, context, seed);
  const trainers: Trainer[] = [];
  for (let i = 0; i < islands; i++) trainers.push(await trainerOf(model, initial, steps / islands));
  const first = trainers[0]!;
  if (islands === 1) for (let step = 0; step < steps; step++) await first.step(source(step));
  else {
    // The settings of a fine-tune with `islands: 1`, which further islands keep.
    const copying = { rate: 1, momentum: 0, upCodec: 'f32', downCodec: 'f32' } as const;
    const outer = { ...chooseSettings({ islands: 1, steps, inner: 'adamw' }), ...copying };
    const sources = trainers.map(
      (_, i): BatchSource =>
        (step) =>
          source(step * islands + i),
    );
    const { parameters } = await runVirtually({
      ...{ outer, steps: steps / islands, fragments: fragmentsOf(model, outer), initial, trainers, sources },
      ...{ speeds: [1], latencyS: 0, lost: 0, attack: undefined, random: seededRandom(seed) },
    });
    await first.write(parameters);
  }
  const { lossSum, tokens } = await first.evaluate(test);
  for (const trainer of trainers) await trainer.release();
  return lossSum / tokens;
}
