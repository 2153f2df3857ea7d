import { type Codec, codecFor } from '../../outer/codecs/index.ts';
import { packWhole, streamUpdate } from '../../outer/encoded-fragment.ts';
import type { Fragment } from '../../outer/fragments/fragments.ts';
import { statisticsOffset } from '../../outer/fragments/statistics.ts';
import { stepFragment } from '../../outer/merge.ts';
import { initialSecondMomentOf, OUTER_OPTIMIZERS, type OuterStep, outerStep } from '../../outer/outer-optimizer.ts';
import { type OuterSettings, sendsWhole } from '../../outer/settings.ts';
import type { EncodedFragment } from '../../protocol/frame.ts';
import {
  type Floats,
  isStored,
  PIECE_ELEMENTS,
  readInto,
  release,
  updatePieces,
  zerosLike,
} from '../../util/floats.ts';

export type GlobalSettings = OuterStep &
  Pick<OuterSettings, 'downCodec' | 'errorFeedback' | 'pull' | 'sampling' | 'tailAverage' | 'elastic'>;

/** Returns an array of zeros for state that is used once per merge. It may be on disk. */
export type ColdStorage = (length: number) => Floats;

const EMPTY = new Float32Array(0);

/**
 * One fragment's global parameters θ, outer optimizer state and downlink codec state. θ is in memory; the other arrays
 * of its size are in cold storage. Parts that the run does not use are empty.
 */
export class GlobalState {
  readonly layout: Fragment;
  readonly parameters: Float32Array;
  /** The outer optimizer's momentum buffer. */
  readonly velocity: Floats;
  readonly second: Floats;
  /** For tail averaging: the running average of the merged models, minus the current parameters. */
  readonly tail: Floats;
  /** Error feedback and other state of a lossy downlink codec. */
  residual: Floats;
  memory: Float32Array;
  /** Outer steps taken. */
  steps: number;
  readonly #settings: GlobalSettings;
  /** The codec of the broadcast; undefined if merged fragments are sent as full float32 parameters. */
  readonly #down: Codec | undefined;
  /** Holds the new parameters before they are encoded, unless the state is on disk. */
  #scratch: Float32Array | undefined;

  constructor(layout: Fragment, settings: GlobalSettings, steps: number, cold: ColdStorage) {
    const { elements } = layout;
    const { elementwise } = OUTER_OPTIMIZERS.get(settings.optimizer);
    const initialSecondMoment = initialSecondMomentOf(settings.optimizer);
    const stepsInPieces = elementwise === true && statisticsOffset(layout) === elements;
    const forOptimizer = (): Floats => (stepsInPieces ? cold(elements) : new Float32Array(elements));
    this.layout = layout;
    this.steps = steps;
    this.#settings = settings;
    this.#down = sendsWhole(settings) ? undefined : codecFor(settings.downCodec, layout);
    this.parameters = new Float32Array(elements);
    this.velocity = forOptimizer();
    this.second = initialSecondMoment === undefined ? EMPTY : forOptimizer();
    const first = initialSecondMoment?.(settings) ?? 0;
    if (first !== 0) updatePieces(this.second, (piece) => piece.fill(first));
    this.tail = settings.tailAverage > 0 ? cold(elements) : EMPTY;
    this.residual = this.#down === undefined ? EMPTY : cold(elements);
    this.memory = new Float32Array(this.#down?.memoryElements ?? 0);
  }

  /**
   * Takes the outer step along Δ, or none if Δ is undefined, and updates the running average of all merged models; the
   * n-th has weight n^γ. The average is stored as an offset from θ, so zero is the right initial value, also for a run
   * resumed without one.
   *
   * @returns the broadcast for islands that have the previous version
   */
  advance(delta: Float32Array | undefined, step: OuterStep): EncodedFragment {
    const { parameters, tail } = this;
    updatePieces(tail, (piece, offset) => {
      for (let i = 0; i < piece.length; i++) piece[i] = piece[i]! + parameters[offset + i]!;
    });
    const encoded = this.#move(delta, step);
    if (step.optimizer === 'nesterov' && step.momentum === 0) this.#dropLoneMomentum();
    const { tailAverage } = this.#settings;
    const before = 1 - (tailAverage + 1) / (this.steps + tailAverage);
    updatePieces(tail, (piece, offset) => {
      for (let i = 0; i < piece.length; i++) piece[i] = before * (piece[i]! - parameters[offset + i]!);
    });
    return encoded;
  }

  /** Whether a step along θ − θ₁ ends at θ₁, apart from rounding, and nothing else depends on the result. */
  onlyCopies({ optimizer, rate, momentum }: OuterStep): boolean {
    return (
      optimizer === 'nesterov' && rate === 1 && momentum === 0 && this.#down === undefined && this.tail.length === 0
    );
  }

  /**
   * Takes such a step without rounding. Training amplifies any change of the weights, so the result of a run would
   * otherwise depend on when it was merged.
   *
   * @returns Δ, which is written over `parameters`
   */
  copy(parameters: Float32Array): Float32Array {
    for (let i = 0; i < parameters.length; i++) {
      const next = parameters[i]!;
      parameters[i] = this.parameters[i]! - next;
      this.parameters[i] = next;
    }
    // Without momentum, the buffer holds the last Δ.
    this.velocity.set(parameters, 0);
    this.#dropLoneMomentum();
    this.steps++;
    return parameters;
  }

  /** A lone island's round is applied in full and may be very long. Momentum would apply it again once others join. */
  #dropLoneMomentum(): void {
    if (this.#settings.elastic === true) updatePieces(this.velocity, (piece) => piece.fill(0));
  }

  /** Sets the optimizer and codec state to their initial values, before a saved state is loaded over them. */
  reset(steps: number): void {
    const first = initialSecondMomentOf(this.#settings.optimizer)?.(this.#settings) ?? 0;
    for (const part of [this.velocity, this.tail, this.residual]) updatePieces(part, (piece) => piece.fill(0));
    updatePieces(this.second, (piece) => piece.fill(first));
    this.memory = new Float32Array(this.memory.length);
    this.steps = steps;
  }

  /** Tail averaging: replaces the parameters with the running average of the merged models. */
  settle(): void {
    const { parameters } = this;
    updatePieces(this.tail, (piece, offset) => {
      for (let i = 0; i < piece.length; i++) parameters[offset + i] = parameters[offset + i]! + piece[i]!;
      piece.fill(0);
    });
    this.steps++;
  }

  /** The step works in place, unless the old θ is needed to encode the difference. */
  #move(delta: Float32Array | undefined, step: OuterStep): EncodedFragment {
    if (this.#down === undefined) {
      if (delta !== undefined) this.#step(delta, step, this.parameters);
      return packWhole(this.parameters);
    }
    if (delta === undefined) return this.#adopt(this.#down, this.parameters);
    const next = this.#newParameters();
    try {
      this.#step(delta, step, next);
      return this.#adopt(this.#down, next);
    } finally {
      release(next);
    }
  }

  #newParameters(): Floats {
    if (isStored(this.velocity)) return zerosLike(this.velocity);
    this.#scratch ??= new Float32Array(this.layout.elements);
    return this.#scratch;
  }

  /** Updates the optimizer state, and writes the new θ to `next`. */
  #step(delta: Float32Array, step: OuterStep, next: Floats): void {
    const { layout, parameters, velocity, second, steps } = this;
    if (isStored(velocity) || isStored(second) || isStored(next)) this.#stepInPieces(delta, step, next);
    else
      stepFragment(layout, { parameters, velocity, second, steps }, delta, step, {
        parameters: next,
        velocity,
        second,
      });
    this.steps++;
  }

  #stepInPieces(delta: Float32Array, step: OuterStep, next: Floats): void {
    const moved = new Float32Array(PIECE_ELEMENTS);
    const seconds = new Float32Array(this.second.length === 0 ? 0 : PIECE_ELEMENTS);
    updatePieces(this.velocity, (velocity, offset) => {
      const end = offset + velocity.length;
      const second = seconds.subarray(0, velocity.length);
      if (second.length > 0) readInto(this.second, second, offset);
      const into = { parameters: moved.subarray(0, velocity.length), velocity, second };
      const current = { ...into, parameters: this.parameters.subarray(offset, end), steps: this.steps };
      outerStep(current, delta.subarray(offset, end), step, into);
      next.set(into.parameters, offset);
      if (second.length > 0) this.second.set(second, offset);
    });
  }

  /**
   * Encodes the change from θ to `next`. The coordinator adopts the decoded value and carries the residual to the next
   * merge, so that all sides hold the same bits.
   */
  #adopt(down: Codec, next: Floats): EncodedFragment {
    const { parameters: base, residual } = this;
    const hasFeedback = this.#settings.errorFeedback !== false;
    const { encoded, memory } = streamUpdate(
      down,
      { parameters: next, base, residual, sign: 1, memory: this.memory },
      { arrives: base, residual: hasFeedback ? residual : undefined },
    );
    this.memory = memory;
    // A run resumed with error feedback turned off may still have a residual from its checkpoint.
    if (!hasFeedback) {
      this.residual = isStored(residual) ? zerosLike(residual) : residual.fill(0);
      release(residual);
    }
    return encoded;
  }
}
