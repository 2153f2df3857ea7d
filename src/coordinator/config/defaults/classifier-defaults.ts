/** The defaults of a pretrained classifier (docs/results/classifiers.md). */
import type { Job, RunFile } from '../../../exchange/protocol/run-file/run-file.ts';
import { because, type Choices } from './choice.ts';

/** A run whose `data.paths` turn out to have labels becomes one when they are read (`classifier-job.ts`). */
export const trainsClassifier = ({ model, data }: Pick<RunFile, 'model' | 'data'>): boolean =>
  model.base !== undefined && data !== undefined && ('table' in data || 'images' in data);

const BATCH = 16;

export const classifierDefaults = (file: RunFile): Choices =>
  trainsClassifier(file) ? [because('suits a pretrained classifier', '', { batch: BATCH })] : [];

/**
 * The shortest round of a classifier on one island, whose merges do not change the model. Merging all weights takes
 * about as long as a step. A very short run still gets six merges, for its loss curve.
 */
export const minLoneRound = (file: RunFile): number =>
  trainsClassifier(file) && file.islands === 1 ? Math.min(10, Math.floor(file.stop.steps / 6)) : 0;

/** Peak learning rates, by what is trained. */
const RATES = {
  head: { adamw: 0.003, muon: 0.003, sgd: 0.05 },
  lora: { adamw: 0.001, muon: 0.005, sgd: 0.05 },
  text: { adamw: 0.00005, muon: 0.0003, sgd: 0.005 },
  images: { adamw: 0.0001, muon: 0.0003, sgd: 0.005 },
} as const;

export function classifierRate(optimizer: Job['inner']['optimizer'], { model }: RunFile): number {
  const trained = model.headOnly ? 'head' : model.lora ? 'lora' : (model.classifier?.input ?? 'text');
  return RATES[trained][optimizer];
}
