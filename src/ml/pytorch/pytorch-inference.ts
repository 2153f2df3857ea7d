import { HelioError } from '../../util/errors.ts';
import { seededRandom } from '../../util/random.ts';
import { specsOf } from '../inference/generate.ts';
import type { InferenceEngine } from '../inference/inference-engine.ts';
import { draw, type SamplingOptions } from '../inference/sampling.ts';
import { inputLength } from '../inference/sequence-trees.ts';
import type { ClassifierConfig } from '../models/classifier.ts';
import { huggingFaceConfigOf, isClassifier, type LanguageConfig, needsPyTorch } from '../models/model.ts';
import { elementsOf, type ParameterArrays, type ParameterSpec, trainable } from '../tensor/parameters.ts';
import { layOutSafetensors } from '../tensor/safetensors-layout.ts';
import { inStoredPrecision, sourceOf, type TensorSource } from '../tensor/tensor-source.ts';
import { EngineChannel } from './engine-channel.ts';
import type { PyTorchChoice } from './engine-choice.ts';
import type { Frame } from './frames.ts';
import { requestOutputs, sendTensors } from './tensor-transfer.ts';

/** How the weights can be held, most precise first. */
const STORAGES = ['stored', 'bfloat16', 'int8', 'nf4'] as const;

export interface InferencePlacement {
  readonly deviceName: string;
  readonly isOnCpu: boolean;
  readonly storage: (typeof STORAGES)[number];
  /** The layers that are read from a file at each use; absent if all are in memory. */
  readonly streamedLayers?: number;
}

export interface PyTorchInferenceOptions {
  readonly model: LanguageConfig | ClassifierConfig;
  readonly parameters: ParameterArrays;
  readonly threads: number;
  /** Compute in float32 also on a GPU. */
  readonly isExact: boolean;
  /** The first of these that fits in memory is used. Default: all. */
  readonly storages?: readonly InferencePlacement['storage'][];
  /** Where layers that do not fit in memory are kept, in the last of `storages`. Without it, all must fit. */
  readonly streamFolder?: string;
  /** Finds the safetensors file, or the index of shards, that has exactly these tensors. Python then reads it itself. */
  readonly storedFileOf?: (tensors: ReadonlyMap<string, TensorSource>) => string | undefined;
  /** Refuse to load the model, with HELIO-2003, if it does not fit in the GPU's memory. */
  readonly needsGpu?: boolean;
  /** Called for each piece of the weights that is loaded. */
  readonly onLoading?: (() => void) | undefined;
}

/** Sequences of equal length share a forward pass of up to this many tokens, so nothing is padded. */
const BATCH_TOKENS = 2_048;

/** Inference in a PyTorch process (python/src/heliotrope/engine/inference.py), on one device. */
export class PyTorchInference implements InferenceEngine {
  readonly placement: InferencePlacement;
  readonly #channel: EngineChannel;
  readonly #contextLength: number;

  private constructor(channel: EngineChannel, contextLength: number, placement: InferencePlacement) {
    this.placement = placement;
    this.#channel = channel;
    this.#contextLength = contextLength;
  }

  /**
   * Streams the weights that are in no file to Python, a few megabytes at a time. Adapters stay unmerged, in float32.
   * @param replaced an engine that is no longer needed; taking over its process saves the start of Python
   * @throws HelioError HELIO-2003 if the model does not fit in memory, HELIO-4006 if PyTorch cannot build it
   */
  static async create(
    choice: PyTorchChoice,
    options: PyTorchInferenceOptions,
    replaced?: PyTorchInference,
  ): Promise<PyTorchInference> {
    const { model, parameters, threads, isExact, storages = STORAGES, streamFolder, onLoading } = options;
    // Modules that were trained beside the adapters load like the rest of the base.
    const lora = model.lora && { ...model.lora, modulesToSave: [] };
    const specs = specsOf({ ...model, ...(lora && { lora }) });
    const sources = (some: readonly ParameterSpec[], convert = (source: TensorSource) => source) =>
      new Map(some.map(({ name, shape }) => [name, convert(sourceOf(parameters, name, shape))]));
    const frozen = specs.filter((spec) => spec.frozen === true);
    const stored = layOutSafetensors(sources(frozen, inStoredPrecision));
    const channel = replaced === undefined ? new EngineChannel({ ...choice, gpus: 1 }) : replaced.#channel;
    try {
      const tensors = needsPyTorch(model) ? model.tensors : undefined;
      const head = isClassifier(model) && {
        task: model.task,
        classifier: { input: model.input, labels: model.labels },
      };
      const context = isClassifier(model) ? 0 : model.contextLength;
      const { header } = await channel.request({
        op: 'create',
        infers: true,
        job: {
          model: { architecture: model.architecture, config: huggingFaceConfigOf(model), tensors, lora, ...head },
          context,
          inner: { recompute: false },
        },
        tensors: Object.fromEntries(specs.map(({ name, shape }) => [name, shape])),
        storedBytes: stored.length,
        device: choice.device,
        storages,
        streamFolder,
        threads,
        isExact,
      });
      const placement = header.placement as InferencePlacement;
      if (placement.isOnCpu && options.needsGpu === true)
        throw new HelioError('HELIO-2003', "The model does not fit in the GPU's free memory.", 'Close other programs.');
      const path = placement.storage === 'bfloat16' ? undefined : options.storedFileOf?.(sources(frozen));
      const file = placement.storage === 'bfloat16' ? layOutSafetensors(sources(frozen, in16Bits)) : stored;
      let reply = await channel.request({ op: 'load', path });
      while (reply.header.read !== undefined) {
        onLoading?.();
        reply = await channel.request({}, file.subarray(...(reply.header.read as [number, number])));
      }
      await sendTensors(channel, { op: 'write' }, sources(trainable(specs)));
      return new PyTorchInference(channel, context, placement);
    } catch (error) {
      await channel.close();
      throw forInference(error);
    }
  }

  async logLikelihoods(sequences: readonly Uint32Array[], onProgress?: (done: number) => void): Promise<Float64Array> {
    const sums = new Float64Array(sequences.length);
    const byLength = Map.groupBy(sequences.keys(), (index) => inputLength(sequences[index]!) + 1);
    let done = 0;
    // Longest first, so that a lack of memory shows at once.
    for (const [length, indices] of [...byLength].sort(([a], [b]) => b - a)) {
      while (indices.length > 0) {
        const rows = indices.splice(0, Math.max(1, Math.floor(BATCH_TOKENS / length)));
        const tokens = new Uint32Array(rows.length * length);
        for (const [row, index] of rows.entries()) tokens.set(sequences[index]!.subarray(0, length), row * length);
        const scores = new Float64Array(
          await this.#ask({ op: 'score', rows: rows.length }, new Uint8Array(tokens.buffer)),
        );
        for (const [row, index] of rows.entries()) sums[index] = scores[row]!;
        done += rows.length;
        onProgress?.(done);
      }
    }
    return sums;
  }

  async *continue(ids: readonly number[], options: SamplingOptions, seed: number): AsyncGenerator<number> {
    const random = seededRandom(seed);
    let window = ids.slice(-this.#contextLength);
    for (let begins = true; ;) {
      const logits = await this.#ask({ op: 'next', begins, tokens: begins ? window : window.slice(-1) });
      const next = draw(new Float32Array(logits), options, random.uniform());
      yield next;
      begins = window.push(next) > this.#contextLength;
      if (begins) window = window.slice(-Math.max(1, Math.floor(this.#contextLength / 2)));
    }
  }

  /** A classifier's outputs for inputs [examples, …shape]. */
  predict(inputs: Float32Array, shape: readonly number[]): Promise<Float32Array[]> {
    return requestOutputs(this.#channel, inputs, shape).catch((error: unknown) => Promise.reject(forInference(error)));
  }

  release(): Promise<void> {
    return this.#channel.close();
  }

  async #ask(header: Frame['header'], payload?: Frame['payload']): Promise<ArrayBuffer> {
    try {
      return (await this.#channel.request(header, payload)).payload.buffer;
    } catch (error) {
      throw forInference(error);
    }
  }
}

/** Replaces a remedy that names the options of `train` and `join`, which inference does not have. */
export function forInference(error: unknown): unknown {
  if (!(error instanceof HelioError)) return error;
  const { code, subcode } = error;
  if (code !== 'HELIO-2005' && subcode !== 'out-of-memory' && subcode !== 'engine-unavailable') return error;
  const remedy =
    subcode === 'out-of-memory'
      ? 'Close other programs or shorten the input. `heliotrope eval` and `heliotrope sample` also take --device cpu.'
      : 'Check PyTorch with `heliotrope doctor`, and repair it with `heliotrope pytorch install`.';
  return new HelioError(code, error.what, remedy, { cause: error.cause, subcode });
}

/** Rounds a float32 matrix to bfloat16: to nearest, ties to even. */
function in16Bits(source: TensorSource): TensorSource {
  if (source.half !== undefined || source.shape.length < 2) return inStoredPrecision(source);
  const read = (begin: number, end: number): Uint8Array => {
    const floats = source.read(Math.floor(begin / 2), Math.ceil(end / 2));
    const bits = new Uint32Array(floats.buffer, floats.byteOffset, floats.length);
    const halves = new Uint16Array(bits.length);
    for (let i = 0; i < bits.length; i++) halves[i] = (bits[i]! + 0x7fff + ((bits[i]! >>> 16) & 1)) >>> 16;
    return new Uint8Array(halves.buffer, begin % 2, end - begin);
  };
  return { ...source, stored: { type: 'BF16', byteLength: 2 * elementsOf(source), read } };
}
