import { cutIntoFragments, type Fragment, type TensorLayout } from '../../exchange/outer/fragments/fragments.ts';
import type { OuterSettings } from '../../exchange/outer/settings.ts';
import { DEFAULT_SIZE } from '../../exchange/protocol/run-file/model.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../../util/errors.ts';
import { ModelSettingError } from '../../util/setting-error.ts';
import type { ClassifierConfig } from '../models/classifier.ts';
import { objectReader } from '../models/config-reader.ts';
import { positionsOf } from '../models/family.ts';
import { llamaHiddenWidth } from '../models/llama.ts';
import {
  checkModel,
  headOf,
  huggingFaceConfigOf,
  isLanguage,
  type LanguageConfig,
  loraTargetsOf,
  type ModelConfig,
  needsPyTorch,
  parametersOf,
  readModelConfig,
  withContext,
} from '../models/model.ts';
import type { Quantization } from '../models/quantization.ts';
import { safeConfig } from '../models/text-config.ts';
import { modelTypeOf, readTransformersConfig } from '../models/transformers.ts';
import { countParameters, elementsOf, type ParameterSpec, trainable } from '../tensor/parameters.ts';
import { type InnerOptimizer, momentName } from '../training/optimizer.ts';
import { type Schedule, scheduleFactor, summedFactors } from '../training/schedule.ts';
import type { TrainerOptions } from '../training/trainer.ts';

/** Translates a job into a model configuration and trainer options (`ml/`), and its parameters into fragments. */

/** Model dimensions that depend on the data: the vocabulary size, or the input shape and number of outputs. */
export type DataSizes =
  | { readonly kind: 'text'; readonly vocabularySize: number }
  | { readonly kind: 'examples'; readonly shape: readonly number[]; readonly outputs: number };

/** @throws HelioError HELIO-1002 if the sizes are inconsistent */
export function modelOf(job: Job, data: DataSizes): ModelConfig {
  if (job.model.classifier !== undefined) return classifierOf(job, data.kind === 'examples' ? data.shape : []);
  const model = data.kind === 'text' ? languageModelOf(job, data.vocabularySize) : exampleModelOf(job, data);
  checkModel(model);
  return model;
}

/** @param shape of an example, for a caller that computes the model */
export function classifierOf({ model }: Pick<Job, 'model'>, shape: readonly number[] = []): ClassifierConfig {
  const { classifier, config = {}, task, lora, headOnly = false } = model;
  return {
    ...classifier!,
    ...{ architecture: 'classifier', config, shape, headOnly, outputs: classifier!.labels.length },
    task: task === undefined || task === 'auto' ? 'classification' : task,
    ...(lora && { lora: { rank: lora.rank, alpha: lora.alpha, targets: [lora.targets ?? []].flat() } }),
  };
}

function languageModelOf({ model, context }: Job, vocabularySize: number): LanguageConfig {
  const bare = model.config === undefined ? freshModelOf(model, context, vocabularySize) : baseModelOf(model);
  if (bare.vocabularySize < rowsFor(bare, vocabularySize)) {
    throw new HelioError(
      'HELIO-1002',
      `The tokenizer has ${vocabularySize} tokens, but the base model's vocabulary has only ${bare.vocabularySize}.`,
      'Use the tokenizer that the run started with.',
    );
  }
  if (context > positionsOf(bare)) {
    throw new ModelSettingError(
      ['sequenceLength'],
      `sequenceLength is ${context}, but the base model supports only ${positionsOf(bare)} positions.`,
      `Set sequenceLength to ${positionsOf(bare)} or less.`,
    );
  }
  const { lora } = model;
  const adapter =
    lora === undefined
      ? {}
      : { lora: { ...lora, targets: Array.isArray(lora.targets) ? lora.targets : loraTargetsOf(bare) } };
  return { ...withContext(bare, context), ...adapter };
}

/** The embedding rows that a tokenizer of this size needs. Some published ones end with tokens that the model lacks. */
export function rowsFor(model: LanguageConfig, tokens: number): number {
  const extraTokens = needsPyTorch(model) ? (modelTypeOf(model).extraTokens ?? 0) : 0;
  return tokens <= model.vocabularySize + extraTokens ? model.vocabularySize : tokens;
}

/** The base model's configuration. Its vocabulary may be padded beyond the tokenizer's size. */
export function baseModelOf({ config = {}, tensors }: Job['model']): LanguageConfig {
  const reader = objectReader(config, 'model.config');
  const model = tensors === undefined ? readModelConfig(reader) : readTransformersConfig(reader, tensors);
  if (isLanguage(model)) return model;
  throw new HelioError('HELIO-1002', `model.config is a ${model.architecture}.`, 'Use a language model.');
}

/** The inverse of {@link baseModelOf}. Islands get no key that would make them import or download anything. */
export function jobModelOf(model: LanguageConfig): Pick<Job['model'], 'config' | 'tensors'> {
  const config = safeConfig(huggingFaceConfigOf(model)) as Job['model']['config'];
  return needsPyTorch(model) ? { config, tensors: model.tensors as Job['model']['tensors'] } : { config };
}

function freshModelOf(model: Job['model'], contextLength: number, vocabularySize: number): LanguageConfig {
  const { layers = DEFAULT_SIZE.layers, width = DEFAULT_SIZE.width, heads = DEFAULT_SIZE.heads } = model;
  const sizes = { vocabularySize, contextLength, width, layers, heads };
  if (model.architecture === 'gpt2') return { architecture: 'gpt2', ...sizes };
  return {
    architecture: 'llama',
    ...sizes,
    keyValueHeads: model.keyValueHeads ?? heads,
    hiddenWidth: model.hiddenWidth ?? llamaHiddenWidth(width),
    tied: model.tied ?? true,
    ropeTheta: model.ropeTheta ?? 10_000,
    normEpsilon: model.normEpsilon ?? 1e-5,
  };
}

function exampleModelOf({ model }: Job, { shape, outputs }: DataSizes & { kind: 'examples' }): ModelConfig {
  if (model.architecture === 'cnn') {
    const [channels, height, width] = shape as readonly [number, number, number];
    return { architecture: 'cnn', channels, height, width, stages: model.stages ?? [32, 64], outputs };
  }
  const inputs = shape.reduce((product, d) => product * d, 1);
  return {
    architecture: 'mlp',
    inputs,
    hidden: model.hidden ?? [128],
    outputs,
    task: model.task === 'regression' ? 'regression' : 'classification',
  };
}

function innerOptimizerOf({ inner, outer }: Job): InnerOptimizer {
  const { rate, betas, epsilon, weightDecay } = inner;
  const { proximal } = outer;
  const adam = { rate, betas, epsilon, weightDecay, proximal } as const;
  switch (inner.optimizer) {
    case 'adamw':
      return { kind: 'adamw', ...adam };
    case 'muon':
      return {
        kind: 'muon',
        ...adam,
        momentum: inner.muonMomentum,
        adamRate: inner.adamRate,
        newtonSchulzSteps: inner.newtonSchulzSteps,
        slowMomentum: inner.slowMomentum,
      };
    case 'sgd':
      return {
        kind: 'sgd',
        ...{ rate, weightDecay, proximal, momentum: inner.sgdMomentum, nesterov: true },
        ...(outer.strategy === 'scaffold' ? { corrected: true } : {}),
      };
  }
}

function scheduleOf({ inner, stop }: Job): Schedule {
  const { schedule: shape, warmUpSteps, finalShare, decayShare, holdSteps } = inner;
  return { shape, warmUpSteps, totalSteps: stop.steps, finalShare, decayShare, holdSteps };
}

/** The learning rate of a step, counted from 1. */
export const learningRateAt = (job: Job, step: number): number =>
  job.inner.rate * scheduleFactor(scheduleOf(job), step);

/** Sum of the learning rates of the steps in (`from`, `to`]. */
export const learningRateSum = (job: Job, from: number, to: number): number =>
  job.inner.rate * summedFactors(scheduleOf(job), from, to);

/** Trainer options from the job. The caller adds the runtime and thread count. */
export function trainingOf(job: Job, model: ModelConfig): Omit<TrainerOptions, 'runtime' | 'threads'> {
  const { clipNorm, microBatches, recompute, dropout, labelSmoothing, precision } = job.inner;
  return {
    model,
    optimizer: innerOptimizerOf(job),
    schedule: scheduleOf(job),
    batchSize: job.batch / microBatches,
    microBatches,
    clipNorm,
    precision,
    recompute,
    dropout,
    labelSmoothing,
    seed: job.seed,
  };
}

/** Smaller bases gain little speed or memory from eight bits. */
export const MIN_QUANTIZED_PARAMETERS = 1e8;

/** How the embedded engine holds a base of `frozen` parameters. WebGPU has no integer products. */
export function quantizationOf(
  { model }: Pick<Job, 'model'>,
  frozen: number,
  island: { readonly device?: string } = {},
): Quantization {
  if (frozen === 0 || island.device === 'webgpu') return 'none';
  // Only PyTorch trains in four bits. Where the embedded engine samples from such a run, int8 is its smallest format.
  if (model.quantization === 'nf4') return 'int8';
  return model.quantization ?? (frozen >= MIN_QUANTIZED_PARAMETERS ? 'int8' : 'none');
}

/** Personalized parameters: trained locally and never uploaded. */
export const personalOf = (job: Pick<Job, 'model'>, model: ModelConfig): readonly ParameterSpec[] =>
  job.model.personal === undefined || isLanguage(model) ? [] : headOf(model);

/** Splits the model into fragments deterministically, so all peers agree. `personal` parameters are left out. */
export function fragmentsOf(
  model: ModelConfig,
  { fragments, fragmentation }: Pick<OuterSettings, 'fragments' | 'fragmentation'>,
  personal: readonly ParameterSpec[] = [],
): readonly Fragment[] {
  const stays = new Set(personal.map(({ name }) => name));
  const exchanged = trainable(parametersOf(model)).filter(({ name }) => !stays.has(name));
  return cutIntoFragments(exchanged.map(layoutOf), fragments, fragmentation);
}

/**
 * The extra fragment that holds Muon's momentum if islands average it; otherwise none. With two momenta, the slow one
 * is shared, because the fast one decays long before the next merge.
 * @throws HelioError HELIO-1001 if the model has no parameter that Muon trains
 */
export function momentumFragmentsOf(
  model: ModelConfig,
  { fragments: index, shareMomentumEvery }: Pick<OuterSettings, 'fragments' | 'shareMomentumEvery'>,
  { slowMomentum }: Pick<Job['inner'], 'slowMomentum'>,
): readonly Fragment[] {
  if (shareMomentumEvery === undefined) return [];
  const moment = slowMomentum === undefined ? 'momentum' : 'slow';
  const matrices = trainable(parametersOf(model)).filter(({ role }) => role === 'matrix');
  if (matrices.length === 0)
    throw new HelioError(
      'HELIO-1001',
      `outer.shareMomentumEvery averages Muon's momentum, but this ${model.architecture} has no matrix that Muon trains.`,
      'Remove outer.shareMomentumEvery.',
    );
  const tensors = matrices.map((spec) => ({ ...layoutOf(spec), name: momentName(spec.name, moment) }));
  return [{ index, tensors, elements: countParameters(matrices) }];
}

function layoutOf(spec: ParameterSpec): TensorLayout {
  const [rows, ...rest] = spec.shape;
  const layer = layerOf(spec.name);
  return {
    name: spec.name,
    shape: spec.shape,
    elements: elementsOf(spec),
    role: spec.role === 'embedding' ? 'embedding' : 'other',
    ...(rest.length > 0 ? { rows: rows! } : {}),
    ...(layer === undefined ? {} : { layer }),
  };
}

/** The layer index in a name such as `transformer.h.3.`, `model.layers.3.`, `conv.3.` or `3.`, if it has one. */
export function layerOf(name: string): number | undefined {
  const number = /(?:^|\.)(\d+)\./.exec(name)?.[1];
  return number === undefined ? undefined : Number(number);
}
