import type { ParameterArrays } from '../tensor/parameters.ts';
import type { KeptParameters, Trainer } from './trainer.ts';

/**
 * An island's interface to a training engine. {@link Trainer}, the embedded engine, documents the methods;
 * `ml/pytorch/` has a second implementation.
 *
 * Arrays in arguments and results may be `LazyArrays`, which read a tensor each time it is asked for. Use them one
 * tensor at a time, and use results before the next call that changes the engine's state.
 */
export type TrainingEngine = Pick<
  Trainer,
  | 'steps'
  | 'moveTo'
  | 'skipTo'
  | 'reseed'
  | 'step'
  | 'read'
  | 'copyTo'
  | 'write'
  | 'correct'
  | 'evaluate'
  | 'measured'
  | 'save'
  | 'load'
  | 'release'
> & {
  readonly setScheduleLead?: Trainer['setScheduleLead'];
  readonly interrupt?: Trainer['interrupt'];
  /** The outputs of a model that only this engine computes, with the global parameters. */
  readonly predict?: (inputs: Float32Array, shape: readonly number[]) => Promise<Float32Array[]>;
  /** Set if the engine can exchange tensors with the island during a step. */
  readonly buffers?: HostBuffers | undefined;
  /** Set if a step may be requested while the previous one runs, so that the device does not wait between them. */
  readonly queuesSteps?: boolean;
};

/** Named flat arrays in the RAM of an engine's process. All methods but `capture` may be called during a step. */
export interface HostBuffers {
  /**
   * Copies parameters or optimizer state from the device, concatenated in the order of `names`.
   * @param isOnlyRead whether the copy is never written back, so that one device of several suffices
   */
  capture(buffer: string, names: readonly string[], isOnlyRead?: boolean): Promise<void>;
  read(buffer: string, begin: number, end: number): Promise<Float32Array<ArrayBuffer>>;
  /**
   * Writes into a buffer of `length` elements.
   * @param piece its whole `ArrayBuffer` is transferred
   * @param names the buffer's tensors, so that each rank of a sharded model keeps only its part
   */
  fill(
    buffer: string,
    length: number,
    begin: number,
    piece: Float32Array<ArrayBuffer>,
    names?: readonly string[],
  ): Promise<void>;
  free(buffer: string): Promise<void>;
  /** A buffer's tensors as lazy arrays. The engine's `write` takes them without a transfer. */
  arrays(buffer: string, names: readonly string[]): ParameterArrays;
}

/** Like `write`, but a kept change is multiplied by `scale`. */
export async function writeKeeping(
  engine: Pick<TrainingEngine, 'write'>,
  parameters: ParameterArrays,
  kept: KeptParameters & { readonly scale?: number },
): Promise<void> {
  await engine.write(parameters, kept);
  if (kept.scale !== undefined) await engine.write(parameters, { kind: 'share', share: kept.scale });
}
