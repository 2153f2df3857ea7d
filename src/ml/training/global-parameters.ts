import { type Feeds, floatTensor, type Tensor } from '../engine/session.ts';
import type { ParameterArrays, ParameterSpec } from '../tensor/parameters.ts';
import { LazyArrays, sourceOf, type TensorSource } from '../tensor/tensor-source.ts';
import type { ParameterStore } from './parameter-store.ts';
import type { KeptParameters } from './trainer-types.ts';

/**
 * The latest merged parameters. They are mixed into the local ones on arrival, and kept, because validation measures
 * them and not the local ones. Lazy arrays stay on disk until a validation needs them.
 */
export class GlobalParameters {
  readonly #specs: readonly ParameterSpec[];
  readonly #store: ParameterStore;
  /** Empty until the first `write`. */
  readonly #latest = new Map<string, Tensor | TensorSource>();
  /** Names of the local parameters that still equal the global ones. */
  readonly #equalToLocal = new Set<string>();
  /** Lazy parameters that a validation has loaded. They may borrow the store's gradient buffers. */
  readonly #staged = new Map<string, Tensor>();

  constructor(specs: readonly ParameterSpec[], store: ParameterStore) {
    this.#specs = specs;
    this.#store = store;
  }

  /** Takes new global parameters, and any optimizer state among them, and mixes them into the store. */
  async write(parameters: ParameterArrays, kept: KeptParameters): Promise<void> {
    const keptOf = (name: string, shape: readonly number[]) =>
      kept.kind === 'share' ? kept.share : sourceOf(kept.from, name, shape);
    for (const { name, shape } of this.#specs) {
      if (!parameters.has(name)) continue;
      const source = sourceOf(parameters, name, shape);
      const keep = keptOf(name, shape);
      this.#store.anchor(name, source);
      await this.#store.mix(name, source, keep);
      this.#latest.set(name, parameters instanceof LazyArrays ? source : floatTensor(parameters.get(name)!, shape));
      if (keep === 0) this.#equalToLocal.add(name);
      else this.#equalToLocal.delete(name);
      this.#staged.delete(name);
    }
    await this.#store.mixMoments(parameters, keptOf);
  }

  /** The global parameters as graph inputs, except lazy ones that the local parameters can stand in for. */
  feeds(): Feeds {
    const feeds: Record<string, Tensor> = {};
    for (const [name, latest] of this.#latest) {
      if (!('read' in latest)) feeds[name] = latest;
      else if (!this.#equalToLocal.has(name)) {
        feeds[name] = this.#staged.get(name) ?? this.#store.stage(name, latest);
        this.#staged.set(name, feeds[name]);
      }
    }
    return feeds;
  }

  /** Call before the local parameters change: they can no longer stand in for the global ones. */
  invalidateLocal(): void {
    this.#equalToLocal.clear();
  }

  /** Call before gradients are computed, which overwrites the staged parameters. */
  invalidateStaged(): void {
    this.#staged.clear();
  }
}
