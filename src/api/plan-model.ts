/** Sizes the model that `plan` is asked about. */
import { existsSync, statSync } from 'node:fs';
import path from 'node:path';
import { openModel } from '../coordinator/config/model-chain.ts';
import { readSource } from '../coordinator/config/source-file.ts';
import type { Job } from '../exchange/protocol/run-file/run-file.ts';
import { activeParameters, type BaseFormat, memoryWorkloadOf } from '../island/core/model-cost.ts';
import { type ConfigReader, configReader } from '../ml/models/config-reader.ts';
import { quantizationOf } from '../ml/models/dequantize.ts';
import {
  isLanguage,
  type LanguageConfig,
  loraTargetsOf,
  needsPyTorch,
  parametersOf,
  readModelConfig,
  withContext,
} from '../ml/models/model.ts';
import { countParameters, trainable } from '../ml/tensor/parameters.ts';
import { HelioError } from '../util/errors.ts';
import { parseAmount } from '../util/format.ts';
import { NF4_BYTES } from './plan/engine-memory.ts';
import { holdingBytes } from './plan/gpu-plan.ts';
import type { ModelSize } from './plan/index.ts';

export interface ModelOptions {
  /** The rank of a LoRA fine-tune. `quantization` implies one. */
  readonly lora?: number;
  readonly quantization?: BaseFormat;
  readonly sequenceLength?: number;
}

const FINE_TUNE = { rank: 8, context: 2_048, batch: 8 } as const;

/** @param model text such as `107B`, a config.json, or a folder with one @throws HelioError HELIO-1006 */
export function sizeOf(model: string, { lora, quantization, sequenceLength: context }: ModelOptions): ModelSize {
  const isLora = (lora ?? quantization) !== undefined;
  if (!existsSync(model)) {
    if (!(parseAmount(model) > 0))
      throw new HelioError(
        'HELIO-1006',
        `${model} is neither a model size nor a file.`,
        'Give a parameter count, such as 350M or 107B, or the path of a config.json.',
      );
    if (!isLora && context === undefined) return { parameters: parseAmount(model) };
    throw new HelioError(
      'HELIO-1006',
      `--lora, --quantization and --sequence-length need the model's shapes, but ${model} is only a size.`,
      'Give the path of its config.json.',
    );
  }
  const { config: read, reader } = configOf(model);
  if (context !== undefined && context > read.contextLength)
    throw new HelioError(
      'HELIO-1006',
      `--sequence-length is ${context}, but the model has only ${read.contextLength} positions.`,
      'Use a shorter context.',
    );
  const config = withContext(read, context ?? Math.min(read.contextLength, isLora ? FINE_TUNE.context : Infinity));
  const { layers, width, contextLength, vocabularySize } = config;
  const [parameters, active] = [countParameters(parametersOf(config)), activeParameters(config)];
  const size = {
    parameters,
    vocabularySize,
    attention: { layers, width, context: contextLength },
    ...(active < parameters ? { activeParameters: active } : {}),
  };
  // Both kinds of run use Muon by default.
  const settings = { batch: FINE_TUNE.batch, inner: { optimizer: 'muon', dropout: 0 }, outer: {}, model: {} } as const;
  if (!isLora) return { ...size, workload: memoryWorkloadOf(config, settings) };
  const rank = lora ?? FINE_TUNE.rank;
  const adapted = { ...config, lora: { rank, alpha: rank, targets: loraTargetsOf(config) } };
  const workload = memoryWorkloadOf(adapted, {
    ...settings,
    model: { quantization, published: publishedOf(reader, config) },
  });
  const adapter = {
    parameters: countParameters(trainable(parametersOf(adapted))),
    deviceBytes: holdingBytes(workload, workload.training.formats.at(-1)!, Number.POSITIVE_INFINITY),
    batchTokens: FINE_TUNE.batch * contextLength,
  };
  return { ...size, adapter, workload };
}

/** Bytes per quantized weight, with its scales. */
const PUBLISHED_BYTES = { mxfp4: 17 / 32, fp8: 33 / 32, bitsandbytes: NF4_BYTES } as const;

/**
 * The published quantization, from config.json alone; a host reads it from the weights. MXFP4 covers only the experts.
 */
function publishedOf(reader: ConfigReader, config: LanguageConfig): Job['model']['published'] {
  const method = quantizationOf(reader);
  if (method === undefined) return undefined;
  const matrices = parametersOf(config).filter(({ role }) => role === 'matrix' || role === 'kernel');
  const quantized = method === 'mxfp4' ? matrices.filter(({ role }) => role === 'kernel') : matrices;
  const share = countParameters(quantized) / countParameters(matrices);
  return {
    format: method === 'bitsandbytes' ? 'nf4' : method,
    bytesPerWeight: share * PUBLISHED_BYTES[method] + (1 - share) * 2,
  };
}

function configOf(model: string): { readonly config: LanguageConfig; readonly reader: ConfigReader } {
  const file = statSync(model).isDirectory() ? path.join(model, 'config.json') : model;
  const source = readSource(file, {
    code: 'HELIO-1006',
    what: "model's configuration",
    where: 'Give a folder with a config.json, or a parameter count such as 350M or 107B.',
  });
  const reader = configReader(source, file);
  const config = readModelConfig(reader);
  if (!isLanguage(config))
    throw new HelioError(
      'HELIO-1006',
      `${file} describes a model for tables or images, but \`plan\` has scaling laws only for language models.`,
      'Measure it with `heliotrope train RUN.yaml --dry-run`, or for many islands with `heliotrope simulate RUN.yaml`.',
    );
  if (!needsPyTorch(config)) return { config, reader };
  try {
    return { config: openModel(path.dirname(file)).model as LanguageConfig, reader };
  } catch (error) {
    if (!(error instanceof HelioError)) throw error;
    throw new HelioError(
      'HELIO-1006',
      `The size of a ${config.modelType} model is known only from its weights. ${error.what}`,
      'Give a folder that also has the safetensors files, or a parameter count such as 8B.',
    );
  }
}
