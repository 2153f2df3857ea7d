import type { Continuation } from '../../data/tasks/encode-task.ts';
import { MASKED } from '../../data/token-stream.ts';
import type { SamplingOptions } from './sampling.ts';

/**
 * A loaded language model, for evaluation, tasks and generation. `embedded-inference.ts` implements it with ONNX
 * Runtime, and `../pytorch/pytorch-inference.ts` with PyTorch. One call may be in progress at a time.
 */
export interface InferenceEngine {
  /**
   * @param sequences token ids; every token after the first is a target, unless it has the `MASKED` bit. Each sequence
   * has at least one target and at most `contextLength + 1` tokens, and attends only to itself.
   * @param onProgress receives the number of sequences that are done
   * @returns for each sequence, the sum of the log-probabilities of its targets, in nats
   */
  logLikelihoods(sequences: readonly Uint32Array[], onProgress?: (done: number) => void): Promise<Float64Array>;
  /** Generates tokens forever after `ids` (not empty). When the context is full, its older half is dropped. */
  continue(ids: readonly number[], options: SamplingOptions, seed: number): AsyncGenerator<number>;
  release(): Promise<void>;
}

/** A continuation as a sequence whose prompt is masked. */
export const sequenceOf = ({ ids, scored }: Continuation): Uint32Array =>
  Uint32Array.from(ids, (id, place) => (place < ids.length - scored ? MASKED + id : id));
