/** The learning rates of supervised and preference fine-tuning, which follow from the base model's width. */

import type { FineTuneOptimizer } from '../../../exchange/outer/elastic.ts';
import { totalStepsOf } from '../../../exchange/protocol/run-file/job.ts';
import type { Job, RunFile } from '../../../exchange/protocol/run-file/run-file.ts';
import { interpolate, twoDigits } from './choice.ts';
import { classifierRate, trainsClassifier } from './classifier-defaults.ts';

export const isFineTune = ({ model, rl }: Pick<RunFile, 'model' | 'rl'>): boolean =>
  model.base !== undefined && rl === undefined;

const addsNoise = ({ inner, outer }: RunFile): boolean =>
  (inner.differentialPrivacy ?? outer.differentialPrivacy) !== undefined;

export const isPrivate = (file: RunFile): boolean => file.data?.private === true || addsNoise(file);

/** The inner optimizer of a fine-tune whose learning rate follows its islands; undefined for any other run. */
export function elasticFineTuneOf(
  run: Pick<RunFile, 'model' | 'rl'>,
  { elastic, adaptiveRates, optimizer = 'nesterov' }: Pick<RunFile['outer'], 'elastic' | 'adaptiveRates' | 'optimizer'>,
  inner: Job['inner']['optimizer'],
): FineTuneOptimizer | undefined {
  const follows = elastic === true && adaptiveRates !== false && optimizer === 'nesterov';
  return follows && isFineTune(run) && inner !== 'sgd' ? inner : undefined;
}

/** The widest base model on which LoRA's default learning rate was checked, in runs of 12 steps against AdamW. */
export const MAX_MEASURED_WIDTH = 2_048;

/** AdamW's customary learning rates: Unsloth's and Axolotl's for LoRA, LlamaFactory's for DPO with it, else TRL's. */
const CUSTOMARY_RATES = { lora: { supervised: 2e-4, dpo: 5e-6 }, full: { supervised: 2e-5, dpo: 1e-6 } } as const;
const ADAPTER_RATES = { muon: 0.005, adamw: 0.002, sgd: 0.05 } as const;
/** Rates for all weights at widths up to {@link NARROW}. Wider models get lower ones, to limit forgetting. */
const FULL_RATES = { muon: 0.002, adamw: 0.0005, sgd: 0.005 } as const;
export const NARROW = 128;

export const trainsWholeModules = ({ model }: RunFile): boolean => (model.lora?.modulesToSave?.length ?? 0) > 0;

const isPlainFineTune = (file: RunFile): boolean =>
  isFineTune(file) && file.dpo === undefined && !trainsWholeModules(file) && !addsNoise(file);

/**
 * Briefly pretrained bases of width 64 reach their lowest loss at 8 to 16 times the usual learning rate (`npm run bench
 * gap`, with Muon on adapters and AdamW on all weights). Widths between 64 and 512 were not measured.
 */
const narrowBaseFactor = (file: RunFile, width: number | undefined): number =>
  width !== undefined && isPlainFineTune(file) ? interpolate(width, [NARROW / 2, 4 * NARROW], [8, 1]) : 1;

/** More islands were not measured. */
const MAX_RATE_FACTOR = 8;
/** At five to eight times its default learning rate, one machine diverges, and so would an island in a long round. */
const CEILING_FACTOR = 4;

/**
 * The default `outer.maxInnerRateFactor`, which keeps the scaled learning rate below a ceiling. AdamW's customary rates
 * are well below its best, so they may always grow in full. On a narrow base, Muon's default is already the highest that
 * is stable (`bench gap`).
 */
export function maxRateFactorOf(file: RunFile, rate: number, usualRate: number, width?: number): number {
  const customary = CUSTOMARY_RATES[file.model.lora ? 'lora' : 'full'][file.dpo ? 'dpo' : 'supervised'];
  const isRaised = file.inner.optimizer === 'muon' && narrowBaseFactor(file, width) > 1;
  const headroom = isRaised ? interpolate(width!, [NARROW / 2, 4 * NARROW], [1, CEILING_FACTOR]) : CEILING_FACTOR;
  const ceiling = Math.max(headroom * usualRate, MAX_RATE_FACTOR * customary);
  return twoDigits(Math.min(MAX_RATE_FACTOR, Math.max(1, ceiling / rate)));
}

/** A LoRA run with fewer steps gets a higher learning rate with Muon, up to {@link MAX_SHORT_RUN_FACTOR} times. */
const SHORT_RUN_STEPS = 72;
const MAX_SHORT_RUN_FACTOR = 2;

/**
 * Muon's steps have a fixed norm, so a short run ends before its adapters have grown. This was measured only for plain
 * supervised LoRA on SmolLM2-135M-Instruct, for 18 steps, so it fades out for narrower and much wider models.
 */
function shortRunFactor(file: RunFile, width: number): number {
  if (file.model.lora === undefined || !isPlainFineTune(file)) return 1;
  const factor = Math.min(MAX_SHORT_RUN_FACTOR, Math.max(1, Math.sqrt(SHORT_RUN_STEPS / totalStepsOf(file))));
  return Math.min(
    interpolate(width, [NARROW, 4 * NARROW], [1, factor]),
    interpolate(width, [MAX_MEASURED_WIDTH, 2 * MAX_MEASURED_WIDTH], [factor, 1]),
  );
}

/** The default peak learning rate for a base model of this width. */
export function fineTuneRate(optimizer: Job['inner']['optimizer'], file: RunFile, knownWidth?: number): number {
  if (trainsClassifier(file)) return classifierRate(optimizer, file);
  const width = knownWidth ?? NARROW;
  const isLora = file.model.lora !== undefined;
  const { supervised, dpo } = CUSTOMARY_RATES[isLora ? 'lora' : 'full'];
  const measured = isLora ? ADAPTER_RATES[optimizer] : FULL_RATES[optimizer] * Math.min(1, NARROW / width);
  if (optimizer === 'muon' && file.dpo === undefined)
    return isLora ? measured * shortRunFactor(file, width) * narrowBaseFactor(file, knownWidth) : measured;
  // Muon and SGD have no customary rates. For DPO, theirs are lowered by the same factor as AdamW's.
  if (optimizer !== 'adamw') return file.dpo === undefined ? measured : (measured * dpo) / supervised;
  if (file.dpo !== undefined) return dpo;
  if (trainsWholeModules(file)) return supervised;
  if (!isLora) return Math.max(measured * narrowBaseFactor(file, knownWidth), supervised);
  return interpolate(width, [MAX_MEASURED_WIDTH / 2, MAX_MEASURED_WIDTH], [measured, supervised]);
}
