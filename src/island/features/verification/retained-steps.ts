import type { Fragment } from '../../../exchange/outer/fragments/fragments.ts';
import { contentHash } from '../../../exchange/protocol/hash.ts';
import {
  encodeSample,
  gradientIndicesOf,
  packGradients,
  weightIndicesOf,
} from '../../../exchange/protocol/step-checks.ts';
import type { Recording, StepRecord } from '../../../ml/training/step-record.ts';
import type { HostBuffers } from '../../../ml/training/training-engine.ts';
import { floatBytes, PIECE_ELEMENTS } from '../../../util/floats.ts';
import type { RetainedStep } from '../../core/trainer-interface.ts';

export const recordingOf = ({ tensors, elements }: Fragment): Recording => ({
  names: tensors.map(({ name }) => name),
  weightIndices: weightIndicesOf(elements),
  gradientIndices: gradientIndicesOf(elements),
});

/** In the trainer's thread: holds the weights and gradient samples of steps that the host may still challenge. */
export class RetainedSteps {
  readonly #buffers: () => HostBuffers | undefined;
  readonly #steps = new Map<number, { readonly weights: StepRecord['weights']; readonly gradients: Float32Array }>();
  #count = 0;

  constructor(buffers: () => HostBuffers | undefined) {
    this.#buffers = buffers;
  }

  async retain({ numerics, weights, weightSample, microBatches }: StepRecord, place: number): Promise<RetainedStep> {
    const [handle, gradients] = [this.#count++, packGradients(microBatches)];
    this.#steps.set(handle, { weights, gradients });
    const hashes = await Promise.all([
      weights instanceof Float32Array ? contentHash(floatBytes(weights)) : weights.hash,
      contentHash(floatBytes(gradients)),
    ]);
    return { handle, place, ...numerics, weights: hashes[0], sample: encodeSample(weightSample), gradients: hashes[1] };
  }

  /** The weights, followed by the gradient samples. */
  async inputsOf(handle: number): Promise<Float32Array<ArrayBuffer>> {
    const { weights, gradients } = this.#steps.get(handle)!;
    const inputs = new Float32Array(weights.length + gradients.length);
    inputs.set(gradients, weights.length);
    if (weights instanceof Float32Array) inputs.set(weights);
    else
      for (let at = 0; at < weights.length; at += PIECE_ELEMENTS)
        inputs.set(await this.#buffers()!.read(weights.buffer, at, Math.min(weights.length, at + PIECE_ELEMENTS)), at);
    return inputs;
  }

  async free(handles: readonly number[]): Promise<void> {
    for (const handle of handles) {
      const { weights } = this.#steps.get(handle)!;
      this.#steps.delete(handle);
      if (!(weights instanceof Float32Array)) await this.#buffers()!.free(weights.buffer);
    }
  }
}
