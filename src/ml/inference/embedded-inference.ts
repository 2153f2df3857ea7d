import { parametersOf } from '../models/model.ts';
import type { Quantization } from '../models/quantization.ts';
import { countParameters } from '../tensor/parameters.ts';
import { loadedArrays } from '../tensor/tensor-source.ts';
import { Generator, weightBytes } from './generate.ts';
import type { InferenceEngine } from './inference-engine.ts';
import { type InferenceModel, logLikelihoods } from './likelihood.ts';
import type { SamplingOptions } from './sampling.ts';

/** A larger model computes likelihoods with only a few layers in memory. */
const MAX_RESIDENT_PARAMETERS = 200_000_000;

/** Inference with ONNX Runtime. Weights are read when a call needs them, so their files must stay open. */
export class EmbeddedInference implements InferenceEngine {
  #loaded: InferenceModel;
  readonly #quantization: Quantization;
  readonly #parameterCount: number;
  #generator: Generator | undefined;

  /** @param quantization applies to generation only */
  constructor(loaded: InferenceModel, quantization: Quantization = 'none') {
    this.#loaded = loaded;
    this.#quantization = quantization;
    this.#parameterCount = countParameters(parametersOf(loaded.model));
  }

  logLikelihoods(sequences: readonly Uint32Array[], onProgress?: (done: number) => void): Promise<Float64Array> {
    if (this.#parameterCount <= MAX_RESIDENT_PARAMETERS)
      this.#loaded = { ...this.#loaded, parameters: loadedArrays(this.#loaded.parameters) };
    return logLikelihoods(this.#loaded, sequences, onProgress);
  }

  /** @throws HelioError HELIO-2003 if the weights cannot fit in memory */
  async *continue(ids: readonly number[], options: SamplingOptions, seed: number): AsyncGenerator<number> {
    yield* (await this.loadGenerator()).continue(ids, options, seed);
  }

  /** Reads all weights for generation, which then needs their files no longer. */
  async loadGenerator(): Promise<Generator> {
    if (this.#generator === undefined) {
      const { runtime, model, parameters, threads } = this.#loaded;
      const bytes = weightBytes(model, this.#quantization);
      runtime.requireMemory?.({
        task: 'Generating text',
        parameters: this.#parameterCount,
        residentBytes: bytes,
        allocatedBytes: bytes,
      });
      this.#generator = await Generator.create(runtime, model, parameters, threads, this.#quantization);
    }
    return this.#generator;
  }

  async release(): Promise<void> {
    await this.#generator?.release();
    this.#generator = undefined;
  }
}
