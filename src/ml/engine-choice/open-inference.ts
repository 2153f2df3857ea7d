/** Chooses the engine that runs a language model for evaluation, tasks, samples and chat. */

import { availableParallelism } from 'node:os';
import { localBaseOf } from '../../island/node/storage/local-base.ts';
import { HelioError } from '../../util/errors.ts';
import { stateFolder } from '../../util/state-folder.ts';
import { findPytorch } from '../accelerator/install/environment.ts';
import { nodeRuntime } from '../engine/node-runtime.ts';
import { EmbeddedInference } from '../inference/embedded-inference.ts';
import type { InferenceEngine } from '../inference/inference-engine.ts';
import { positionsOf } from '../models/family.ts';
import {
  type LanguageConfig,
  modelForContext,
  needsPyTorch,
  parametersOf,
  titleOf,
  withContext,
} from '../models/model.ts';
import type { Quantization } from '../models/quantization.ts';
import type { PyTorchChoice } from '../pytorch/engine-choice.ts';
import { forInference, PyTorchInference } from '../pytorch/pytorch-inference.ts';
import { countParameters, type ParameterArrays } from '../tensor/parameters.ts';
import type { TensorSource } from '../tensor/tensor-source.ts';
import { requirePyTorch } from './local-devices.ts';
import { MACHINE } from './select-engine.ts';

export const INFERENCE_DEVICES = ['auto', 'cpu'] as const;

export interface DeviceOption {
  readonly device?: (typeof INFERENCE_DEVICES)[number] | undefined;
}

export interface InferenceOptions extends DeviceOption {
  /**
   * `scores` computes in float32, and the weights' files must stay open until the engine is released. `text` may round
   * to save time and memory, and reads all weights at once.
   */
  readonly purpose: 'scores' | 'text';
  /** Whether PyTorch may round weights that do not fit in memory. Default: true. */
  readonly mayQuantize?: boolean | undefined;
  /** Whether a GPU may compute `scores` in 16 bits, as training does. Default: false. */
  readonly mayRound?: boolean | undefined;
  /** Default: all cores. */
  readonly threads?: number;
  /** How the embedded engine holds the weights for `text`. Called only if that engine is chosen. Default: float32. */
  readonly quantization?: () => Quantization;
  /** Receives what affects the result or its speed, such as rounded weights. */
  readonly notify?: ((notice: string) => void) | undefined;
  readonly onLoading?: (() => void) | undefined;
}

/** From this size on, a GPU saves more time than PyTorch takes to start. */
const MIN_GPU_PARAMETERS = 300_000_000;

/**
 * The model with all its positions, whatever length it was fine-tuned on. The embedded engine ends at a sliding
 * attention window, so PyTorch takes over if `tokens` exceed that and it is installed.
 */
export function withFullContext(model: LanguageConfig, tokens = Number.POSITIVE_INFINITY): LanguageConfig {
  const full = findPytorch(process.env) === undefined ? model : modelForContext(model, tokens);
  const window = 'slidingWindow' in full ? full.slidingWindow : undefined;
  return withContext(full, Math.min(positionsOf(full), window ?? Number.POSITIVE_INFINITY));
}

/** @throws HelioError HELIO-2003 if the model needs PyTorch, and this machine has none */
export function requireEngineFor(model: LanguageConfig, then = 'try again'): void {
  if (!needsPyTorch(model) || findPytorch(process.env) !== undefined) return;
  throw new HelioError(
    'HELIO-2003',
    `This ${titleOf(model)}${model.unsupported === undefined ? '' : ` with ${model.unsupported}`} runs only in PyTorch, which is not installed.`,
    `Run \`heliotrope pytorch install\`, then ${then}.`,
  );
}

/** False if {@link pyTorchFor} chooses the embedded engine without looking for a GPU. */
export const mayUsePyTorch = (model: LanguageConfig): boolean =>
  needsPyTorch(model) ||
  (countParameters(parametersOf(model)) >= MIN_GPU_PARAMETERS && findPytorch(process.env) !== undefined);

/** Whether this machine has a GPU, and a PyTorch that may be able to use it. */
export const hasPyTorchGpu = async (): Promise<boolean> =>
  findPytorch(process.env) !== undefined && (await MACHINE.gpus(process.env)).length > 0;

/** PyTorch for a model that needs it, or for a large one if PyTorch has a GPU. Undefined for the embedded engine. */
export async function pyTorchFor(
  model: LanguageConfig,
  { device = 'auto', notify = () => {} }: Pick<InferenceOptions, 'device' | 'notify'>,
): Promise<PyTorchChoice | undefined> {
  requireEngineFor(model);
  const select = () => requirePyTorch(`the model is a ${titleOf(model)}`, { say: notify }, { device });
  if (needsPyTorch(model)) return select().catch((error: unknown) => Promise.reject(forInference(error)));
  if (device === 'cpu' || !mayUsePyTorch(model)) return undefined;
  if ((await MACHINE.gpus(process.env)).length === 0) return undefined;
  try {
    const choice = await select();
    return choice.device === 'cpu' ? undefined : choice;
  } catch (error) {
    if (!(error instanceof HelioError)) throw error;
    notify('PyTorch does not work here, so the model runs on the CPU. `heliotrope doctor` shows why.');
    return undefined;
  }
}

/** For `PyTorchInference`, which reads a model's own files several times as fast as Node can send them. */
export const storedFileOf = (tensors: ReadonlyMap<string, TensorSource>): string | undefined =>
  localBaseOf(tensors)?.file;

/** @throws HelioError HELIO-2003 if a required PyTorch is missing, or the model does not fit in memory */
export async function openInference(
  model: LanguageConfig,
  parameters: ParameterArrays,
  options: InferenceOptions,
): Promise<InferenceEngine> {
  const { purpose, threads = availableParallelism(), notify, onLoading } = options;
  const choice = await pyTorchFor(model, options);
  if (choice === undefined) {
    const engine = new EmbeddedInference(
      { runtime: nodeRuntime(), threads, model, parameters },
      options.quantization?.(),
    );
    if (purpose === 'text') await engine.loadGenerator();
    return engine;
  }
  const isExact = purpose === 'scores' && options.mayRound !== true;
  const storages = options.mayQuantize === false && { storages: ['stored'] as const };
  // The system's temporary folder may be in memory.
  const streamFolder = stateFolder(process.env);
  const settings = { model, parameters, threads, isExact, onLoading, streamFolder, storedFileOf, ...storages };
  const engine = await PyTorchInference.create(choice, settings);
  const { deviceName, isOnCpu, storage, streamedLayers } = engine.placement;
  if (isOnCpu && choice.device !== 'cpu')
    notify?.("The model does not fit in the GPU's free memory, so it runs on the CPU.");
  if (storage !== 'stored') {
    const remedy = isOnCpu ? '' : ' `heliotrope eval --device cpu` uses main memory instead.';
    const effect = isExact ? ` Compare only scores of the same precision.${remedy}` : '';
    notify?.(`The weights are rounded to ${storage} to fit in the free memory of ${deviceName}.${effect}`);
  }
  if (streamedLayers !== undefined)
    notify?.(`${streamedLayers} layers do not fit, so they are streamed from ${streamFolder}, which is slower.`);
  return engine;
}
