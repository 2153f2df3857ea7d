/** The floating-point operations of one training step. They size tenants' runs and rate the speed of machines. */
import { isClassifier, isLanguage, type ModelConfig, parametersOf } from '../../ml/models/model.ts';
import { trainable } from '../../ml/tensor/parameters.ts';
import type { TrainerOptions } from '../../ml/training/trainer.ts';
import { activeParameters } from './model-cost.ts';

export type Training = Pick<TrainerOptions, 'model' | 'optimizer' | 'batchSize' | 'microBatches' | 'recompute'>;

/** Forward FLOPs per token or example: two per weight use, plus attention (PaLM, arXiv 2204.02311, appendix B). */
export function forwardFlop(model: ModelConfig): number {
  if (isClassifier(model)) return model.flop;
  const weights = 2 * activeParameters(model);
  if (isLanguage(model)) return weights + 4 * model.layers * model.width * model.contextLength;
  if (model.architecture !== 'cnn') return weights;
  // A 3 × 3 kernel is used at every pixel, and each stage halves height and width.
  const pixels = model.height * model.width;
  return model.stages.reduce(
    (sum, to, i) => sum + (2 * 9 * (model.stages[i - 1] ?? model.channels) * to * pixels) / 4 ** i,
    weights,
  );
}

/** Tokens or examples per step, including prompts and padding. */
export const positionsPerStep = ({ model, batchSize, microBatches = 1 }: Training): number =>
  batchSize * microBatches * (isLanguage(model) ? model.contextLength : 1);

export function flopPerStep(training: Training): number {
  const { model, optimizer, recompute } = training;
  const specs = parametersOf(model);
  const trained = trainable(specs);
  // The backward pass costs twice the forward pass, less the gradients of frozen weights.
  const frozen = isClassifier(model)
    ? model.flop * (model.headOnly ? 2 : Number(model.lora !== undefined))
    : 2 * (activeParameters(model, specs) - activeParameters(model, trained));
  const passes = ((recompute === true ? 4 : 3) * forwardFlop(model) - frozen) * positionsPerStep(training);
  if (optimizer.kind !== 'muon') return passes;
  // A Newton–Schulz iteration on an n × k matrix (n ≤ k) has two products of 2n²k operations and one of 2n³.
  const iteration = trained
    .filter(({ role }) => role === 'matrix')
    .reduce((sum, { name, shape, columnBlocks = 1 }) => {
      const count = name.includes('.experts.') ? columnBlocks : 1;
      const [n, k] = [shape[0]!, shape[1]! / count].sort((a, b) => a - b) as [number, number];
      return sum + count * (4 * n * n * k + 2 * n ** 3);
    }, 0);
  return passes + (optimizer.newtonSchulzSteps ?? 3) * iteration;
}
