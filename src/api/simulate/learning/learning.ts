import { Aggregation, type PayloadBuffer, type UpdateNorm } from '../../../coordinator/aggregation/aggregation.ts';
import type { Effect } from '../../../coordinator/core/events.ts';
import type { EncodedFragment } from '../../../exchange/protocol/frame.ts';
import type { ParameterArrays } from '../../../ml/tensor/parameters.ts';
import type { Evaluation } from '../../../ml/training/trainer.ts';
import { Learner, type LearningContext } from './learner.ts';

/** The global model, merged by the real aggregation code. Creates one {@link Learner} per island. */
export class Learning {
  readonly lessons: LearningContext;
  readonly #aggregation: Aggregation;
  /** Latest parameters by fragment. Each version is a new, immutable array. */
  readonly #newest: Float32Array[];
  /** Each island's current process, if islands share their optimizer state. */
  readonly #learners = new Map<string, Learner>();
  /** Cached results for the most recently evaluated model. */
  #evaluated: { readonly model: readonly Float32Array[]; readonly parts: Map<string, Promise<Evaluation>> } = {
    model: [],
    parts: new Map(),
  };

  /** @param newBuffer creates the buffers that hold updates until their merge */
  constructor(lessons: LearningContext, initial: ParameterArrays, newBuffer?: () => PayloadBuffer) {
    this.lessons = lessons;
    const { fragments, job } = lessons;
    this.#aggregation = new Aggregation(fragments, job.outer, { parameters: initial }, newBuffer);
    this.#newest = fragments.map(({ index }) => this.#aggregation.array('parameters', index).slice());
  }

  learner(name: string): Learner {
    const learner = new Learner(this.lessons, name);
    if (this.lessons.job.outer.warmStart === true) this.#learners.set(name, learner);
    return learner;
  }

  /** Takes an island's optimizer state as of its last update. @returns a function that gives it to a new island */
  optimizerOf(donor: string): (island: string) => void {
    const state = this.#learners.get(donor)!.state();
    return (island) => this.#learners.get(island)!.adoptOptimizer(state);
  }

  /** A fragment's current global parameters, bit-identical to what islands decode. */
  newest(fragment: number): Float32Array {
    return this.#newest[fragment]!;
  }

  /** Stores an update for the next merge, unless its norm exceeds the limit. */
  keep(fragment: number, island: string, encoded: EncodedFragment, maxNorm: number): UpdateNorm {
    return this.#aggregation.contribute(fragment, island, encoded, maxNorm);
  }

  merge({ fragment, weights, waiting, rates }: Effect & { readonly kind: 'merge' }): void {
    this.#aggregation.merge(fragment, weights, waiting, rates);
    this.#newest[fragment] = this.#aggregation.array('parameters', fragment).slice();
  }

  /** Replaces the global parameters with their tail average. */
  settle(): void {
    this.#aggregation.settle();
    for (const fragment of this.#newest.keys())
      this.#newest[fragment] = this.#aggregation.array('parameters', fragment).slice();
  }

  /** Evaluates a model on one part of the validation data. Islands with the same model share the result. */
  measure(model: readonly Float32Array[], part: number, of: number): Promise<Evaluation> {
    if (model.some((parameters, fragment) => parameters !== this.#evaluated.model[fragment]))
      this.#evaluated = { model: [...model], parts: new Map() };
    const { parts } = this.#evaluated;
    const key = `${part} of ${of}`;
    const known = parts.get(key) ?? this.#evaluate([...model], part, of);
    parts.set(key, known);
    return known;
  }

  #evaluate(model: readonly Float32Array[], part: number, of: number): Promise<Evaluation> {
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
