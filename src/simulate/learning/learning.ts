import { Aggregation, type PayloadBuffer, type UpdateNorm } from '../../coordinator/aggregation/aggregation.ts';
import type { Effect } from '../../coordinator/core/events.ts';
import type { ParameterArrays } from '../../ml/tensor/parameters.ts';
import type { Evaluation } from '../../ml/training/trainer.ts';
import type { EncodedFragment } from '../../protocol/frame.ts';
import { Learner, type Lessons } from './learner.ts';

/** What a world learns: the global parameters, merged by the coordinator's own code, and a {@link Learner} for each island. */
export class Learning {
  readonly lessons: Lessons;
  readonly #aggregation: Aggregation;
  /** Of each fragment: one array a version, which is never changed. */
  readonly #newest: Float32Array[];
  /** Of the model that was measured last. */
  #measured: { readonly model: readonly Float32Array[]; readonly parts: Map<string, Promise<Evaluation>> } = {
    model: [],
    parts: new Map(),
  };

  /** @param initial parameters that the run begins with @param newBuffer where contributions wait for their merge */
  constructor(lessons: Lessons, initial: ParameterArrays, newBuffer?: () => PayloadBuffer) {
    this.lessons = lessons;
    const { fragments, job } = lessons;
    this.#aggregation = new Aggregation(fragments, job.outer, { parameters: initial }, newBuffer);
    this.#newest = fragments.map(({ index }) => this.#aggregation.array('parameters', index).slice());
  }

  learner(name: string): Learner {
    return new Learner(this.lessons, name);
  }

  /** The global parameters of a fragment as they are now: what islands that are sent it will have, to the bit. */
  newest(fragment: number): Float32Array {
    return this.#newest[fragment]!;
  }

  /** Keeps what an island handed in until the merge, unless it is longer than it may be. */
  keep(fragment: number, island: string, encoded: EncodedFragment, mostLength: number): UpdateNorm {
    return this.#aggregation.contribute(fragment, island, encoded, mostLength);
  }

  merge({ fragment, weights, waiting }: Effect & { readonly kind: 'merge' }): void {
    this.#aggregation.merge(fragment, weights, waiting);
    this.#newest[fragment] = this.#aggregation.array('parameters', fragment).slice();
  }

  /** The mean of all that was merged is the newest. */
  settle(): void {
    this.#aggregation.settle();
    for (const fragment of this.#newest.keys())
      this.#newest[fragment] = this.#aggregation.array('parameters', fragment).slice();
  }

  /** Measures a model on a part of what is held out; whoever has the same gets the same answer. */
  measure(model: readonly Float32Array[], part: number, of: number): Promise<Evaluation> {
    if (model.some((parameters, fragment) => parameters !== this.#measured.model[fragment]))
      this.#measured = { model: [...model], parts: new Map() };
    const { parts } = this.#measured;
    const key = `${part} of ${of}`;
    const known = parts.get(key) ?? this.#measure([...model], part, of);
    parts.set(key, known);
    return known;
  }

  #measure(model: readonly Float32Array[], part: number, of: number): Promise<Evaluation> {
    return this.lessons.examiner.inTurn(async (trainer) => {
      for (const [fragment, parameters] of model.entries())
        await trainer.take(fragment, parameters, { kind: 'share', share: 1 }, 0);
      return trainer.evaluate(part, of);
    });
  }

  /** The global parameters by name. */
  parameters(): ParameterArrays {
    return this.#aggregation.state().parameters;
  }
}
