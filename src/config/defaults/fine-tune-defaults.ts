/** Defaults for supervised and preference fine-tuning that follow from the run file and the base model's width. */
import type { FineTuneOptimizer } from '../../outer/elastic.ts';
import { totalStepsOf } from '../../protocol/run-file/job.ts';
import type { Job, RunFile } from '../../protocol/run-file/run-file.ts';
import { isProvisional } from './provisional.ts';

export const isFineTune = ({ model, rl }: Pick<RunFile, 'model' | 'rl'>): boolean =>
  model.base !== undefined && rl === undefined;

/**
 * Whether a run on this machine starts one island per device. It does not if the run file sets `islands`, or describes
 * a federation or a way of merging that only makes sense with several islands.
 */
export function usesIslandPerDevice(job: Job): boolean {
  const { strategy, quorum, averaging, topology, sampling, secureAggregation, differentialPrivacy } = job.outer;
  const isPlain = strategy === 'auto' && quorum === 'all' && averaging === 'mean' && topology === 'star';
  const isFederated = job.data.private || (sampling ?? secureAggregation ?? differentialPrivacy) !== undefined;
  return isFineTune(job) && isProvisional(job, 'islands') && isPlain && !isFederated;
}

/** With one island, a merge only copies its weights to the coordinator, so it trains as an ordinary loop would. */
export const singleIslandOuter = (file: RunFile) =>
  isFineTune(file) && file.islands === 1 && file.outer.strategy === 'auto'
    ? ({ rate: 1, momentum: 0, upCodec: 'f32', downCodec: 'f32', tailAverage: 0 } as const)
    : {};

/** The inner optimizer of a fine-tune to which the rates of `outer.elastic` apply; undefined for any other run. */
export function elasticFineTuneOf(
  run: Pick<RunFile, 'model' | 'rl'>,
  { elastic, adaptiveRates, optimizer = 'nesterov' }: Pick<RunFile['outer'], 'elastic' | 'adaptiveRates' | 'optimizer'>,
  inner: Job['inner']['optimizer'],
): FineTuneOptimizer | undefined {
  const follows = elastic === true && adaptiveRates !== false && optimizer === 'nesterov';
  return follows && isFineTune(run) && inner !== 'sgd' ? inner : undefined;
}

/** The widest base model on which LoRA's default learning rate was checked (docs/results/training.md). */
const MAX_MEASURED_WIDTH = 2_048;

/** AdamW's customary learning rates: Unsloth's and Axolotl's for LoRA, LlamaFactory's for DPO with it, else TRL's. */
const CUSTOMARY_RATES = { lora: { supervised: 2e-4, dpo: 5e-6 }, full: { supervised: 2e-5, dpo: 1e-6 } } as const;
const ADAPTER_RATES = { muon: 0.005, adamw: 0.002, sgd: 0.05 } as const;
/** Rates for all weights at widths up to {@link NARROW}. Wider models get lower ones, to limit forgetting. */
const FULL_RATES = { muon: 0.002, adamw: 0.0005, sgd: 0.005 } as const;
const NARROW = 128;

const trainsWholeModules = ({ model }: RunFile): boolean => (model.lora?.modulesToSave?.length ?? 0) > 0;

/** Chooses AdamW, with which the customary rates go, for the kinds of LoRA run on which Muon was not measured. */
export function withFineTuneOptimizer(file: RunFile, width = NARROW): RunFile {
  const { inner, outer } = file;
  if (!isFineTune(file) || outer.strategy === 'scaffold' || outer.strategy === 'muloco') return file;
  const tunesMuon =
    (inner.adamRate ?? inner.muonMomentum ?? inner.slowMomentum ?? outer.shareMomentumEvery) !== undefined;
  // In a plain LoRA run, `inner.rate` without an optimizer is Muon's rate at every width.
  const isWide = width > MAX_MEASURED_WIDTH && inner.rate === undefined;
  const isUnmeasured = isWide || file.dpo !== undefined || trainsWholeModules(file);
  return isUnmeasured && !tunesMuon ? { ...file, inner: { ...inner, optimizer: inner.optimizer ?? 'adamw' } } : file;
}

/** A LoRA run with fewer steps gets a higher learning rate with Muon, up to {@link MAX_SHORT_RUN_FACTOR} times. */
const SHORT_RUN_STEPS = 72;
const MAX_SHORT_RUN_FACTOR = 2;

/**
 * Muon's steps have a fixed norm, so a short run ends before its adapters have grown. This was measured only for plain
 * supervised LoRA on a published model (`npm run bench sft`).
 */
function shortRunFactor(file: RunFile, width: number): number {
  const isPrivate = (file.inner.differentialPrivacy ?? file.outer.differentialPrivacy) !== undefined;
  const isPlain = isFineTune(file) && file.model.lora !== undefined && !trainsWholeModules(file) && !isPrivate;
  if (!isPlain || width <= NARROW || width > MAX_MEASURED_WIDTH) return 1;
  return Math.min(MAX_SHORT_RUN_FACTOR, Math.max(1, Math.sqrt(SHORT_RUN_STEPS / totalStepsOf(file))));
}

/** The default peak learning rate for a base model of this width. */
export function fineTuneRate(optimizer: Job['inner']['optimizer'], file: RunFile, width = NARROW): number {
  const isLora = file.model.lora !== undefined;
  const { supervised, dpo } = CUSTOMARY_RATES[isLora ? 'lora' : 'full'];
  const measured = isLora ? ADAPTER_RATES[optimizer] : FULL_RATES[optimizer] * Math.min(1, NARROW / width);
  if (optimizer === 'muon' && file.dpo === undefined) return measured * shortRunFactor(file, width);
  // Muon and SGD have no customary rates. For DPO, theirs are lowered by the same factor as AdamW's.
  if (optimizer !== 'adamw') return file.dpo === undefined ? measured : (measured * dpo) / supervised;
  if (file.dpo !== undefined) return dpo;
  return width > MAX_MEASURED_WIDTH || trainsWholeModules(file) ? supervised : measured;
}

/** Pretrained embeddings beside Muon's adapters do not tolerate a share of Muon's rate. */
export const wholeModuleRate = (file: RunFile) =>
  trainsWholeModules(file) ? { adamRate: fineTuneRate('adamw', file) } : {};
