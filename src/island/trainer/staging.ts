import type { Fragment } from '../../exchange/outer/fragments/fragments.ts';
import type { ParameterArrays } from '../../ml/tensor/parameters.ts';
import type { TrainerState } from '../../ml/training/trainer.ts';
import type { HostBuffers } from '../../ml/training/training-engine.ts';

const CHECKPOINT = 'checkpoint';
const snapshotBuffer = (fragment: number): string => `snapshot ${fragment}`;
const mergeBuffer = (id: number): string => `merge ${id}`;

/** Assigns an engine's host buffers to fragments and checkpoints. `StagingTrainer` documents the methods. */
export class Staging {
  readonly #buffers: HostBuffers;
  readonly #fragments: readonly Fragment[];
  /** The fragment of each staged merge, by its id. */
  readonly #merges = new Map<number, number>();

  constructor(buffers: HostBuffers, fragments: readonly Fragment[]) {
    this.#buffers = buffers;
    this.#fragments = fragments;
  }

  capture(fragment: number): Promise<void> {
    return this.#buffers.capture(snapshotBuffer(fragment), this.#namesOf(fragment));
  }

  readCaptured(fragment: number, begin: number, end: number): Promise<Float32Array<ArrayBuffer>> {
    return this.#buffers.read(snapshotBuffer(fragment), begin, end);
  }

  captured(fragment: number): ParameterArrays {
    return this.#buffers.arrays(snapshotBuffer(fragment), this.#namesOf(fragment));
  }

  stage(fragment: number, id: number, begin: number, piece: Float32Array<ArrayBuffer>): Promise<void> {
    this.#merges.set(id, fragment);
    return this.#buffers.fill(
      mergeBuffer(id),
      this.#fragments[fragment]!.elements,
      begin,
      piece,
      this.#namesOf(fragment),
    );
  }

  staged(fragment: number, id: number): ParameterArrays {
    return this.#buffers.arrays(mergeBuffer(id), this.#namesOf(fragment));
  }

  /** Frees a fragment's merges before `id`. That one stays, because validation measures it. */
  async freeBefore(fragment: number, id: number): Promise<void> {
    for (const [earlier, of] of this.#merges) {
      if (of !== fragment || earlier >= id) continue;
      this.#merges.delete(earlier);
      await this.#buffers.free(mergeBuffer(earlier));
    }
  }

  /** A copy of the engine's state that later steps leave unchanged. It is valid until {@link freeState}. */
  async captureState(state: TrainerState): Promise<TrainerState> {
    const copy = async (kind: 'parameters' | 'moments'): Promise<ParameterArrays> => {
      const names = [...state[kind].keys()];
      if (names.length > 0) await this.#buffers.capture(`${CHECKPOINT} ${kind}`, names, true);
      return this.#buffers.arrays(`${CHECKPOINT} ${kind}`, names);
    };
    return { ...state, parameters: await copy('parameters'), moments: await copy('moments') };
  }

  async freeState(): Promise<void> {
    for (const kind of ['parameters', 'moments']) await this.#buffers.free(`${CHECKPOINT} ${kind}`);
  }

  #namesOf(fragment: number): readonly string[] {
    return this.#fragments[fragment]!.tensors.map(({ name }) => name);
  }
}
