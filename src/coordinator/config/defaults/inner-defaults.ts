import { isEndless } from '../../../exchange/protocol/run-file/endless.ts';
import { isExternal } from '../../../exchange/protocol/run-file/external.ts';
import { DEFAULT_MUON_MOMENTUM } from '../../../exchange/protocol/run-file/inner.ts';
import type { Job, RunFile } from '../../../exchange/protocol/run-file/run-file.ts';
import { integer } from '../../../util/format.ts';
import { because, type Choice, type Choices, GENERAL, isOwn, twoDigits } from './choice.ts';
import { trainsClassifier } from './classifier-defaults.ts';
import type { Facts } from './facts.ts';
import {
  fineTuneRate,
  isFineTune,
  MAX_MEASURED_WIDTH,
  maxRateFactorOf,
  NARROW,
  trainsWholeModules,
} from './fine-tune-defaults.ts';
import type { Merging } from './outer-defaults.ts';

type Optimizer = Job['inner']['optimizer'];

const inner = (reason: string, values: object): Choice => because(reason, 'inner', values);

/** Customary AdamW rates of fine-tunes end here. Muon's defaults are at least four times as high. */
const MAX_ADAMW_RATE = 0.001;
/** The lowest default of a new model. Small new models use AdamW up to this rate. */
const MIN_MUON_RATE = 0.004;

const suitsAdamW = ({ model }: RunFile, rate: number): boolean =>
  model.base === undefined ? rate < MIN_MUON_RATE : rate <= MAX_ADAMW_RATE;

export function optimizerDefault(file: RunFile, facts: Facts): Choice {
  const { width = NARROW } = facts;
  const { model, outer } = file;
  const { optimizer: named, rate, adamRate, muonMomentum, slowMomentum } = file.inner;
  const use = (optimizer: Optimizer, reason: string, notice?: string): Choice =>
    because(reason, 'inner', { optimizer }, notice);
  if (named !== undefined) return use(named, 'set by the run file');
  if (outer.strategy === 'scaffold') return use('sgd', 'SCAFFOLD corrects the steps of SGD');
  if (isExternal(file)) return use('adamw', 'most training loops use it');
  if (model.base !== undefined && model.lora === undefined)
    return use('adamw', 'a Muon step on all weights of a large model costs as much as thousands of tokens');
  const configuresMuon =
    (slowMomentum ?? outer.shareMomentumEvery) !== undefined ||
    isOwn(muonMomentum, DEFAULT_MUON_MOMENTUM) ||
    isOwn(adamRate, adamRateOf(file, rate ?? defaultRate('adamw', file, facts.width)));
  if (configuresMuon || outer.strategy === 'muloco') return use('muon', 'other keys of the run file configure Muon');
  if (trainsClassifier(file)) return use('adamw', 'it is customary for pretrained classifiers');
  if (file.dpo !== undefined || trainsWholeModules(file))
    return use('adamw', 'Muon was not measured with DPO or model.lora.modulesToSave');
  const isWide = isFineTune(file) && width > MAX_MEASURED_WIDTH;
  if (rate !== undefined && suitsAdamW(file, rate) !== isWide) {
    const [optimizer, name, other] = isWide
      ? (['muon', 'Muon', 'adamw'] as const)
      : (['adamw', 'AdamW', 'muon'] as const);
    const reason = `inner.learningRate ${rate} is in ${name}'s range`;
    return use(
      optimizer,
      reason,
      `${reason}, so the run uses ${name}. To change that, set \`inner.optimizer: ${other}\`.`,
    );
  }
  return isWide
    ? use('adamw', `Muon was measured only up to a hidden size of ${integer(MAX_MEASURED_WIDTH)}`)
    : use('muon', 'it reached a lower loss than AdamW on language models');
}

/** Pretrained embeddings beside Muon's adapters do not tolerate a share of Muon's rate. */
const adamRateOf = (file: RunFile, rate: number): number =>
  trainsWholeModules(file) || trainsClassifier(file) ? fineTuneRate('adamw', file) : ADAM_SHARE * rate;

/** @param file with its optimizer, but without the defaults of `merging` */
export function innerDefaults(
  file: RunFile,
  merging: Pick<Merging, 'isTuned' | 'twoBits' | 'innerSteps' | 'hasOwnStep' | 'sharesFineTune'>,
  facts: Facts,
): Choices {
  const { width = NARROW } = facts;
  const { model, islands, outer } = file;
  const { steps } = file.stop;
  const optimizer = file.inner.optimizer!;
  const usualRate = defaultRate(optimizer, file, facts.width);
  const { rate = usualRate } = file.inner;
  const mayScale = merging.sharesFineTune && !merging.hasOwnStep;
  const usualFactor = mayScale ? maxRateFactorOf(file, rate, usualRate, facts.width) : 1;
  const sharers = Math.min(islands, outer.maxInnerRateFactor ?? usualFactor, MAX_WARM_UP_SHARERS);
  const warmUpSteps = isFineTune(file)
    ? Math.max(1, Math.round(Math.min(WARM_UP_STEPS / sharers, steps / 10)))
    : Math.min(WARM_UP_STEPS, Math.floor(steps / 2));
  const basis =
    model.base === undefined
      ? 'a new model'
      : trainsClassifier(file)
        ? "the classifier's trained layers"
        : `this kind of fine-tune at a hidden size of ${integer(width)}`;
  return [
    because(
      `for ${optimizer}, ${basis} and a run of this length`,
      'inner',
      { rate: usualRate },
      rateNotice(file, rate, usualRate),
    ),
    inner(optimizer === 'muon' ? 'Muon leaves embeddings and norms to AdamW' : GENERAL, {
      adamRate: adamRateOf(file, rate),
    }),
    isEndless(steps)
      ? inner('a run without a step limit may stop at any time', { schedule: 'inverse-time' })
      : inner('the number of steps is known', { schedule: 'cosine' }),
    inner(`${WARM_UP_STEPS} steps, or fewer in a short run and where islands share them`, { warmUpSteps }),
    mayScale &&
      because('islands multiply the learning rate by their number, up to a ceiling', 'outer', {
        maxInnerRateFactor: usualFactor,
      }),
    optimizer === 'sgd' && inner("at SGD's high rates, it would shrink the weights too fast", { weightDecay: 0 }),
    outer.strategy === 'scaffold' &&
      inner('SCAFFOLD needs plain SGD, and its local gradients can be large', { sgdMomentum: 0, clipNorm: 10 }),
    merging.isTuned && inner('tuned for a new model with this many islands', pretrainingDefaults(file, rate)),
    merging.twoBits && inner('tuned for 2-bit updates', twoBitInnerDefaults(file, merging.innerSteps, usualRate)),
  ];
}

const MAX_RATE_FACTOR = 20;

/** Warns of a learning rate that suits another optimizer or kind of run. */
function rateNotice(file: RunFile, rate: number, usualRate: number): string | undefined {
  if (isExternal(file) || file.rl !== undefined) return undefined;
  const { optimizer } = file.inner;
  if (optimizer === 'muon' && rate <= Math.min(MAX_ADAMW_RATE, usualRate / 4))
    return `inner.learningRate ${rate} suits AdamW, but the run uses Muon, whose default here is ${usualRate}. Raise the rate, or set \`inner.optimizer: adamw\`.`;
  if (isFineTune(file) && rate > MAX_RATE_FACTOR * usualRate)
    return `inner.learningRate ${rate} is ${integer(Math.round(rate / usualRate))} times the default for this fine-tune with ${optimizer}, ${usualRate}. Lower it if the validation loss rises.`;
  return undefined;
}

/** With more islands, the limit of the outer learning rate keeps the gain from growing. */
const MAX_GAIN_ISLANDS = 8;

/**
 * Inner settings that allow for the outer optimizer (docs/design/decisions.md, "Default rule").
 * Lower learning rates with less momentum suit a tiny model better, but the best rates of its small batch need not
 * hold for larger ones.
 */
function pretrainingDefaults({ islands, model }: RunFile, rate: number) {
  const gainIslands = Math.min(islands, MAX_GAIN_ISLANDS);
  return {
    // Average AdamW's second moment over as many tokens as data-parallel training does with its larger batch.
    betas: [0.9, Number(Math.min(MAX_BETA_2, 0.95 ** (1 / islands)).toFixed(3))],
    // Outer momentum amplifies weight decay, as it does any change that all islands' updates have in common. Several
    // islands have about twice the amplification of one.
    weightDecay: { matrix: islands === 1 ? 0.05 : 0.025, embedding: 0 },
    // The outer gain does not reach the output matrix, and only in part an embedding row that few islands have seen.
    ...(model.tied === false && { adamRate: UNTIED_ADAM_SHARE * rate * twoDigits(Math.cbrt(gainIslands)) }),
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
const MAX_BETA_2 = 0.995;
const MAX_ADAM_RATE = 0.05;
const ADAM_TIMES_WIDTH = 3.2;

/** The default learning rate. For a new model, Muon's falls with the square root of the run's length. */
function defaultRate(optimizer: Optimizer, file: RunFile, baseWidth: number | undefined): number {
  const { model, stop, outer } = file;
  if (model.base !== undefined) return twoDigits(fineTuneRate(optimizer, file, baseWidth));
  const { steps } = stop;
  if (optimizer === 'muon' && isEndless(steps)) return MAX_MUON_RATE;
  if (optimizer === 'muon') {
    const rate = Math.min(MAX_MUON_RATE, Math.max(MIN_MUON_RATE, twoDigits(0.6 / Math.sqrt(steps))));
    // Data-parallel tolerates twice the rate: averaging every step shrinks the update, and islands never drift apart.
    return outer.strategy === 'data-parallel' ? 2 * rate : rate;
  }
  return optimizer === 'adamw' ? 0.004 : 0.05;
}
const MAX_MUON_RATE = 0.03;
const ADAM_SHARE = 0.8;
const WARM_UP_STEPS = 20;
/** Each island's optimizer needs a few steps of its own. */
const MAX_WARM_UP_SHARERS = 4;
