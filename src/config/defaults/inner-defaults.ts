import { isEndless } from '../../protocol/run-file/endless.ts';
import { isExternal } from '../../protocol/run-file/external.ts';
import type { Job, RunFile } from '../../protocol/run-file/run-file.ts';

/** What a run file leaves open of `inner`. */

type Optimizer = Job['inner']['optimizer'];

/** Muon costs as much for each step of a large model as thousands of tokens: a base, which has learned with AdamW, goes on with that. */
export function optimizerOf(file: RunFile): Optimizer {
  if (file.inner.optimizer !== undefined) return file.inner.optimizer;
  if (file.outer.strategy === 'scaffold') return 'sgd';
  return isExternal(file) || (file.model.base !== undefined && file.model.lora === undefined) ? 'adamw' : 'muon';
}

/**
 * `inner` with the choices that depend on the rest of the run.
 *
 * @param twoBits H of a run in two bits, whose inner optimizer was tuned with them; undefined of all others
 * @param baseWidth of the base, where there is one and it can be read
 */
export function resolveInner(file: RunFile, twoBits: { readonly innerSteps: number } | undefined, baseWidth = NARROW) {
  const { steps } = file.stop;
  const optimizer = optimizerOf(file);
  const usualRate = defaultRate(optimizer, file, baseWidth);
  const { rate = usualRate } = file.inner;
  return {
    rate,
    adamRate: ADAM_SHARE * rate,
    schedule: isEndless(steps) ? 'inverse-time' : 'cosine',
    // A rate that rises to the end of a short run would never be the one that was chosen.
    warmUpSteps: Math.min(WARM_UP_STEPS, Math.floor(steps / 2)),
    // Its rates are so much higher that the decay of the others would eat the model.
    ...(optimizer === 'sgd' ? { weightDecay: 0 } : {}),
    ...(file.outer.strategy === 'scaffold' ? SCAFFOLD_INNER : {}),
    ...(twoBits === undefined ? {} : besideTwoBits(file, twoBits.innerSteps, usualRate)),
    ...file.inner,
    optimizer,
  };
}

/** Measured in docs/decisions/0025-default-rule.md, at widths of 64 and 128. */
function besideTwoBits(file: RunFile, innerSteps: number, ofLength: number) {
  const { inner, stop, batch } = file;
  const { width = NARROW } = file.model;
  const narrowness = Math.min(2, Math.max(1, NARROW / width));
  const ofWidth = ofLength * Math.sqrt(narrowness);
  // A larger batch has less noise, and bears a longer step. That was measured from 8 to 32 sequences; without an end it does not pay.
  const forBatch = isEndless(stop.steps) ? 1 : Math.cbrt(Math.min(4, Math.max(1, batch / 8)));
  const { rate = twoDigits(ofWidth * forBatch) } = inner;
  // The embedding's best rate goes by the width, and not by the run's length. Who lowers inner.rate wants all to be lower.
  const byWidth = Math.min(MOST_ADAM, ADAM_TIMES_WIDTH / width) * Math.min(1, rate / twoDigits(ofWidth));
  return {
    rate,
    adamRate: Number(Math.max(ADAM_SHARE * rate, byWidth).toPrecision(3)),
    // What an island remembers beyond a round is mostly its own noise.
    muonMomentum: innerSteps < 10 ? 0.7 : 0.8,
    // Momentum outside repeats the decay of a round, as it does all that islands agree on.
    weightDecay: { matrix: 0.05, embedding: 0 },
    // And it takes some rounds to build up, which is a warm-up of its own.
    warmUpSteps: Math.min(WARM_UP_STEPS / 2, Math.floor(stop.steps / 2)),
    ...(isEndless(stop.steps) ? WITHOUT_END : {}),
  };
}
/** A rate that falls sooner is too low after some thousand steps: docs/decisions/0023-no-end-date.md. */
const WITHOUT_END = { holdSteps: 300, weightDecay: { matrix: 0.025, embedding: 0 } } as const;
const twoDigits = (rate: number): number => Number(rate.toPrecision(2));
const MOST_ADAM = 0.05;
const ADAM_TIMES_WIDTH = 3.2;

/** Control variates are means of plain gradients. Those of a single island need not be short where the mean of all is nothing. */
const SCAFFOLD_INNER = { sgdMomentum: 0, clipNorm: 10 } as const;

/**
 * Muon's falls with the root of the run's length, and AdamW beside it has a share of it: docs/decisions/0012-inner-optimizer.md. A base has
 * learned already, and is not to unlearn that: the wider it is, the lower its rate (docs/decisions/0015-fine-tuning-rates.md).
 */
function defaultRate(optimizer: Job['inner']['optimizer'], { model, stop, outer }: RunFile, baseWidth: number): number {
  if (model.base !== undefined && model.lora !== undefined) return ADAPTERS[optimizer];
  if (model.base !== undefined) return twoDigits(WHOLE[optimizer] * Math.min(1, NARROW / baseWidth));
  const { steps } = stop;
  if (optimizer === 'muon' && isEndless(steps)) return MOST_MUON;
  if (optimizer === 'muon') {
    const rate = Math.min(MOST_MUON, Math.max(0.004, twoDigits(0.6 / Math.sqrt(steps))));
    // The mean of single steps is shorter than each of them, and nothing has drifted apart yet.
    return outer.strategy === 'data-parallel' ? 2 * rate : rate;
  }
  return optimizer === 'adamw' ? 0.004 : 0.05;
}
const MOST_MUON = 0.03;
const ADAPTERS = { muon: 0.005, adamw: 0.002, sgd: 0.05 } as const;
/** At a width of {@link NARROW}. */
const WHOLE = { muon: 0.002, adamw: 0.0005, sgd: 0.005 } as const;
const NARROW = 128;
const ADAM_SHARE = 0.8;
const WARM_UP_STEPS = 20;
