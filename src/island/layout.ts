import { objectReader } from '../ml/models/config-reader.ts';
import { positionsOf } from '../ml/models/family.ts';
import { llamaHiddenWidth } from '../ml/models/llama.ts';
import {
  checkModel,
  headOf,
  isLanguage,
  type LanguageConfig,
  loraTargetsOf,
  type ModelConfig,
  parametersOf,
  readModelConfig,
  withContext,
} from '../ml/models/model.ts';
import { countParameters, elementsOf, type ParameterSpec, trainable } from '../ml/tensor/parameters.ts';
import { type InnerOptimizer, momentName } from '../ml/training/optimizer.ts';
import { type Schedule, summedFactors } from '../ml/training/schedule.ts';
import type { TrainerOptions } from '../ml/training/trainer.ts';
import { cutIntoFragments, type Fragment, type TensorLayout } from '../outer/fragments.ts';
import type { OuterSettings } from '../outer/settings.ts';
import type { Job } from '../protocol/run-file.ts';
import { HelioError } from '../util/errors.ts';

/** Translates a job into the settings of the room `ml`, and its parameters into fragments of `outer`. */

/** What the data decide about a model: its vocabulary, or the shape of an example and how many outputs it has. */
export type DataSizes =
  | { readonly kind: 'text'; readonly vocabularySize: number }
  | { readonly kind: 'examples'; readonly shape: readonly number[]; readonly outputs: number };

/** @throws HelioError HELIO-1002 when the sizes do not fit together */
export function modelOf(job: Job, data: DataSizes): ModelConfig {
  const model = data.kind === 'text' ? languageModelOf(job, data.vocabularySize) : exampleModelOf(job, data);
  checkModel(model);
  return model;
}

function languageModelOf({ model, context }: Job, vocabularySize: number): LanguageConfig {
  const bare = model.config === undefined ? freshModelOf(model, context, vocabularySize) : baseModelOf(model.config);
  if (bare.vocabularySize < vocabularySize) {
    throw new HelioError(
      'HELIO-1002',
      `The tokenizer has ${vocabularySize} tokens, and the base's vocabulary ${bare.vocabularySize}.`,
      'Take the tokenizer that the base was trained with. If tokens were added to it, resize the base: resize_token_embeddings of transformers.',
    );
  }
  if (context > positionsOf(bare)) {
    throw new HelioError(
      'HELIO-1002',
      `context is ${context}, and the base has ${positionsOf(bare)} positions.`,
      `Set context to ${positionsOf(bare)} or less.`,
    );
  }
  const { lora } = model;
  const adapter = lora === undefined ? {} : { lora: { ...lora, targets: lora.targets ?? loraTargetsOf(bare) } };
  return { ...withContext(bare, context), ...adapter };
}

/** A base's own architecture and sizes; its vocabulary may be larger than its tokenizer's, to be a round number. */
function baseModelOf(config: Readonly<Record<string, unknown>>): LanguageConfig {
  const model = readModelConfig(objectReader(config, 'model.config'));
  if (isLanguage(model)) return model;
  throw new HelioError('HELIO-1002', `model.config is a ${model.architecture}.`, 'Name a language model.');
}

function freshModelOf(model: Job['model'], contextLength: number, vocabularySize: number): LanguageConfig {
  const { layers = 4, width = 128, heads = 4 } = model;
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

/** How far plain steps along a gradient of one lead: the sum of the rates of those after `from`, up to `to`. */
export const pathOf = (job: Job, from: number, to: number): number =>
  job.inner.rate * summedFactors(scheduleOf(job), from, to);

/** A trainer's options as the job gives them; the machine adds runtime and threads. */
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

/** Parameters that are trained and never leave their island. */
export const personalOf = (job: Pick<Job, 'model'>, model: ModelConfig): readonly ParameterSpec[] =>
  job.model.personal === undefined || isLanguage(model) ? [] : headOf(model);

/**
 * The same cut on both sides of the wire: it follows from the model and the settings alone.
 *
 * @param personal what stays on its island
 */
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
 * The fragment that follows the model's where islands average their momentum; none where they do not. Of two momenta it is the slow one: the fast one has
 * forgotten an average long before the next.
 *
 * @throws HelioError HELIO-1001 when Muon trains nothing of the model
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
      `outer.shareMomentumEvery is about Muon's momentum, and this ${model.architecture} has no matrix that Muon trains.`,
      'Leave outer.shareMomentumEvery out.',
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

/** All models number their layers: `transformer.h.3.`, `model.layers.3.`, `conv.3.`, `3.`. @returns undefined for what is in none */
export function layerOf(name: string): number | undefined {
  const number = /(?:^|\.)(\d+)\./.exec(name)?.[1];
  return number === undefined ? undefined : Number(number);
}
