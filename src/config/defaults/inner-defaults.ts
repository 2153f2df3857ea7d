import { fineTuneGain } from '../../outer/elastic.ts';
import { isEndless } from '../../protocol/run-file/endless.ts';
import { isExternal } from '../../protocol/run-file/external.ts';
import { DEFAULT_WEIGHT_DECAY } from '../../protocol/run-file/inner.ts';
import type { Job, RunFile } from '../../protocol/run-file/run-file.ts';
import { fineTuneRate, isFineTune, wholeModuleRate } from './fine-tune-defaults.ts';

type Optimizer = Job['inner']['optimizer'];

/**
 * Muon by default. Full fine-tuning uses AdamW, as the base model did, because a Muon step on a large model costs as
 * much as thousands of tokens.
 */
export function optimizerOf(file: RunFile): Optimizer {
  if (file.inner.optimizer !== undefined) return file.inner.optimizer;
  if (file.outer.strategy === 'scaffold') return 'sgd';
  return isExternal(file) || (file.model.base !== undefined && file.model.lora === undefined) ? 'adamw' : 'muon';
}

/**
 * Fills in the `inner` settings that depend on the rest of the run.
 * @param twoBits the inner steps of a run with 2-bit updates, which has its own tuned defaults; otherwise undefined
 * @param baseWidth width of the base model, if there is a readable one
 * @param isPretraining whether a new language model trains under the default rule, as it always does with 2-bit updates
 */
export function resolveInner(
  file: RunFile,
  twoBits: { readonly innerSteps: number } | undefined,
  baseWidth = NARROW,
  isPretraining = twoBits !== undefined,
) {
  const { steps } = file.stop;
  const optimizer = optimizerOf(file);
  const usualRate = defaultRate(optimizer, file, baseWidth);
  const { rate = usualRate } = file.inner;
  return {
    rate,
    adamRate: ADAM_SHARE * rate,
    ...wholeModuleRate(file),
    schedule: isEndless(steps) ? 'inverse-time' : 'cosine',
    // In a short run, a full-length warm-up would never reach the chosen learning rate.
    warmUpSteps: Math.min(
      WARM_UP_STEPS,
      isFineTune(file) ? Math.max(1, Math.round(steps / 10)) : Math.floor(steps / 2),
    ),
    // SGD's learning rate is so high that the usual weight decay would shrink the weights too fast.
    ...(optimizer === 'sgd' ? { weightDecay: 0 } : {}),
    ...(file.outer.strategy === 'scaffold' ? SCAFFOLD_INNER : {}),
    ...(optimizer === 'muon' && adapterDecay(file)),
    ...(isPretraining && pretrainingDefaults(file, rate)),
    ...(twoBits && twoBitInnerDefaults(file, twoBits.innerSteps, usualRate)),
    ...file.inner,
    optimizer,
  };
}

/**
 * The outer step amplifies weight decay, which all islands' updates have in common. A LoRA run divides it by that gain,
 * so that its adapters decay as fast as a lone island's. This was measured with the default outer step on shared data.
 */
function adapterDecay(file: RunFile) {
  const { model, data, inner, outer, islands } = file;
  const hasDefaultStep = outer.strategy === 'auto' && (outer.optimizer ?? outer.rate ?? outer.momentum) === undefined;
  const isPrivate = data?.private === true || (inner.differentialPrivacy ?? outer.differentialPrivacy) !== undefined;
  if (!isFineTune(file) || model.lora === undefined || !hasDefaultStep || isPrivate) return {};
  return { weightDecay: twoDigits(DEFAULT_WEIGHT_DECAY / fineTuneGain('muon', Math.min(islands, MAX_GAIN_ISLANDS))) };
}
/** With more islands, the limit of the outer learning rate keeps the gain from growing. */
const MAX_GAIN_ISLANDS = 8;

/**
 * Inner settings that allow for the outer optimizer (docs/design/decisions.md, "Default rule").
 * Lower learning rates with less momentum suit a tiny model better, but the best rates of its small batch need not
 * hold for larger ones (docs/results/training.md).
 */
function pretrainingDefaults({ islands, model }: RunFile, rate: number) {
  return {
    // Average AdamW's second moment over as many tokens as data-parallel training does with its larger batch.
    betas: [0.9, Number(Math.min(MAX_BETA_2, 0.95 ** (1 / islands)).toFixed(3))],
    // Outer momentum amplifies weight decay, as it does any change that all islands' updates have in common. Several
    // islands have about twice the amplification of one.
    weightDecay: { matrix: islands === 1 ? 0.05 : 0.025, embedding: 0 },
    ...(model.tied === false && { adamRate: UNTIED_ADAM_SHARE * rate }),
  };
}
const UNTIED_ADAM_SHARE = 0.4;

/** Inner settings for 2-bit updates, tuned at widths of 64 and 128 (docs/design/decisions.md). */
function twoBitInnerDefaults(file: RunFile, innerSteps: number, lengthRate: number) {
  const { inner, stop, batch } = file;
  const { width = NARROW } = file.model;
  const narrowness = Math.min(2, Math.max(1, NARROW / width));
  const widthRate = lengthRate * Math.sqrt(narrowness);
  // A larger batch has less noise and tolerates a higher learning rate. Measured for 8 to 32 sequences; it does not
  // help an endless run.
  const forBatch = isEndless(stop.steps) ? 1 : Math.cbrt(Math.min(4, Math.max(1, batch / 8)));
  const { rate = twoDigits(widthRate * forBatch) } = inner;
  // The best embedding learning rate depends on the width, not on the run's length. A lowered inner.rate lowers it too.
  const byWidth = Math.min(MAX_ADAM_RATE, ADAM_TIMES_WIDTH / width) * Math.min(1, rate / twoDigits(widthRate));
  return {
    rate,
    adamRate: Number(Math.max(ADAM_SHARE * rate, byWidth).toPrecision(3)),
    // Keep Muon's momentum short: beyond one round of inner steps it mostly carries the island's own noise.
    muonMomentum: innerSteps < 10 ? 0.7 : 0.8,
    weightDecay: { matrix: 0.05, embedding: 0 },
    // Outer momentum takes several rounds to build up, which already acts as a warm-up.
    warmUpSteps: Math.min(WARM_UP_STEPS / 2, Math.floor(stop.steps / 2)),
    ...(isEndless(stop.steps) ? ENDLESS_INNER : {}),
  };
}
/** For endless runs. Earlier decay leaves too low a rate after a few thousand steps. */
const ENDLESS_INNER = { holdSteps: 300, weightDecay: { matrix: 0.025, embedding: 0 } } as const;
const twoDigits = (rate: number): number => Number(rate.toPrecision(2));
const MAX_BETA_2 = 0.995;
const MAX_ADAM_RATE = 0.05;
const ADAM_TIMES_WIDTH = 3.2;

/** SCAFFOLD needs SGD without momentum. Clipping is loose: local gradients can be large even if their mean is zero. */
const SCAFFOLD_INNER = { sgdMomentum: 0, clipNorm: 10 } as const;

/** The default learning rate. For a new model, Muon's falls with the square root of the run's length. */
function defaultRate(optimizer: Optimizer, file: RunFile, baseWidth: number): number {
  const { model, stop, outer } = file;
  if (model.base !== undefined) return twoDigits(fineTuneRate(optimizer, file, baseWidth));
  const { steps } = stop;
  if (optimizer === 'muon' && isEndless(steps)) return MAX_MUON_RATE;
  if (optimizer === 'muon') {
    const rate = Math.min(MAX_MUON_RATE, Math.max(0.004, twoDigits(0.6 / Math.sqrt(steps))));
    // Data-parallel tolerates twice the rate: averaging every step shrinks the update, and islands never drift apart.
    return outer.strategy === 'data-parallel' ? 2 * rate : rate;
  }
  return optimizer === 'adamw' ? 0.004 : 0.05;
}
const MAX_MUON_RATE = 0.03;
const NARROW = 128;
export const ADAM_SHARE = 0.8;
const WARM_UP_STEPS = 20;
