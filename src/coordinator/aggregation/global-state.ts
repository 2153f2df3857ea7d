import type { DeltaReader } from '../../exchange/outer/chunked-mean.ts';
import type { Outputs } from '../../exchange/outer/codecs/codec.ts';
import { addChunk, type Codec, codecFor } from '../../exchange/outer/codecs/index.ts';
import { CHUNK, kernels } from '../../exchange/outer/codecs/kernels.ts';
import { encodedBytes, encodeInto, updateWriter } from '../../exchange/outer/codecs/numbers.ts';
import { packWhole, streamUpdate } from '../../exchange/outer/encoded-fragment.ts';
import type { Fragment } from '../../exchange/outer/fragments/fragments.ts';
import { statisticsOffset } from '../../exchange/outer/fragments/statistics.ts';
import { stepFragment } from '../../exchange/outer/merge.ts';
import {
  initialSecondMomentOf,
  OUTER_OPTIMIZERS,
  type OuterStep,
  outerStep,
} from '../../exchange/outer/outer-optimizer.ts';
import { plainRangesOf, type ValueRange } from '../../exchange/outer/plain-tensors.ts';
import { mergedCodec, type OuterSettings, sendsWhole } from '../../exchange/outer/settings.ts';
import { isBuiltInOptimizer, type SliceLayout } from '../../exchange/outer/slices.ts';
import { codecParts, type NumberCodecName } from '../../exchange/protocol/codec-names.ts';
import type { EncodedFragment } from '../../exchange/protocol/frame.ts';
import { type Floats, isStored, readInto, updatePieces } from '../../util/floats.ts';

export type GlobalSettings = OuterStep &
  Pick<OuterSettings, 'downCodec' | 'errorFeedback' | 'pull' | 'sampling' | 'tailAverage' | 'elastic'>;

/** Returns an array of zeros for state that is used once per merge. It may be on disk. */
export type ColdStorage = (length: number) => Floats;

const EMPTY = new Float32Array(0);

/** Buffers that all states of a thread share. `first` and `second` hold chunks of arrays that are on disk. */
const chunks = {
  first: new Float32Array(CHUNK),
  second: new Float32Array(CHUNK),
  zeros: new Float32Array(CHUNK),
};

/** Changes the elements [begin, end) in place: at once in memory, and through `buffer` on disk. */
function updateRange(
  floats: Floats,
  begin: number,
  end: number,
  change: (piece: Float32Array, offset: number) => void,
  buffer = chunks.first,
): void {
  if (!isStored(floats)) return change(floats.subarray(begin, end), begin);
  for (let offset = begin; offset < end; offset += buffer.length) {
    const piece = buffer.subarray(0, end - offset);
    floats.readInto(piece, offset);
    change(piece, offset);
    floats.set(piece, offset);
  }
}

/** Like {@link updateRange} for one chunk, in the array that the step's and the encoder's kernels use for their state. */
function updateInKernel(
  floats: Floats,
  begin: number,
  end: number,
  change: (piece: Float32Array, offset: number) => void,
): void {
  const piece = kernels().residual.subarray(0, end - begin);
  readInto(floats, piece, begin);
  change(piece, begin);
  floats.set(piece, begin);
}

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
  readonly residual: Floats;
  memory: Float32Array;
  /** Outer steps taken. */
  steps: number;
  readonly #settings: GlobalSettings;
  readonly #plainRanges: readonly ValueRange[];
  /** The codec of the broadcast; undefined if merged fragments are sent as full float32 parameters. */
  readonly #down: Codec | undefined;
  /** Set if the step and the broadcast can go chunk by chunk, so that each array passes the CPU cache once. */
  readonly #chunkCodec: NumberCodecName | undefined;
  /** Otherwise, holds the new parameters before they are encoded. */
  #scratch: Float32Array | undefined;
  /** Without error feedback, only a checkpoint's residual can differ from zero, and only until the first step. */
  #isResidualZero = false;

  constructor(layout: SliceLayout, settings: GlobalSettings, steps: number, cold: ColdStorage) {
    const { elements } = layout;
    const { elementwise } = OUTER_OPTIMIZERS.get(settings.optimizer);
    const initialSecondMoment = initialSecondMomentOf(settings.optimizer);
    const stepsInPieces = elementwise === true && statisticsOffset(layout) === elements;
    const forOptimizer = (): Floats => (stepsInPieces ? cold(elements) : new Float32Array(elements));
    this.layout = layout;
    this.steps = steps;
    this.#settings = settings;
    this.#plainRanges = layout.plainRanges ?? plainRangesOf(layout);
    this.#down = sendsWhole(settings) ? undefined : codecFor(settings.downCodec, layout);
    this.parameters = new Float32Array(elements);
    this.velocity = forOptimizer();
    this.second = initialSecondMoment === undefined ? EMPTY : forOptimizer();
    const first = initialSecondMoment?.(settings) ?? 0;
    if (first !== 0) updatePieces(this.second, (piece) => piece.fill(first));
    this.tail = settings.tailAverage > 0 ? cold(elements) : EMPTY;
    this.residual = this.#down === undefined ? EMPTY : cold(elements);
    this.memory = new Float32Array(this.#down?.memoryElements ?? 0);
    const parts = codecParts(mergedCodec(settings));
    // A plug-in that copies a built-in optimizer inherits `elementwise`, so it gets whole arrays where possible.
    const isChunked = stepsInPieces && (isBuiltInOptimizer(settings.optimizer) || isStored(this.velocity));
    this.#chunkCodec = isChunked && parts.kind === 'numbers' ? parts.numbers : undefined;
  }

  get isChunked(): boolean {
    return this.#chunkCodec !== undefined;
  }

  /**
   * Takes the outer step along Δ, or none if Δ is undefined, and updates the running average of all merged models; the
   * n-th has weight n^γ. The average is stored as an offset from θ, so zero is the right initial value, also for a run
   * resumed without one.
   *
   * @param given a function only if {@link isChunked}; it is called once for each chunk, in order
   * @returns the broadcast for islands that have the previous version
   */
  advance(given: Float32Array | DeltaReader | undefined, step: OuterStep): EncodedFragment {
    const delta: DeltaReader | undefined = ArrayBuffer.isView(given)
      ? (begin, end) => given.subarray(begin, end)
      : given;
    const steps = this.steps + (delta === undefined ? 0 : 1);
    const encoded =
      this.#chunkCodec === undefined
        ? this.#averaging(0, this.layout.elements, steps, () => this.#moveWhole(delta, step))
        : this.#moveChunks(this.#chunkCodec, delta, step, steps);
    this.steps = steps;
    if (this.#settings.errorFeedback === false && !this.#isResidualZero) {
      updatePieces(this.residual, (piece) => piece.fill(0));
      this.#isResidualZero = true;
    }
    if (step.optimizer === 'nesterov' && step.momentum === 0) this.#dropLoneMomentum();
    return encoded;
  }

  /** Calls `move`, which changes the parameters [begin, end), and adds its result to the running average. */
  #averaging<T>(begin: number, end: number, steps: number, move: () => T): T {
    const { parameters, tail } = this;
    if (tail.length === 0) return move();
    const { tailAverage } = this.#settings;
    const before = 1 - (tailAverage + 1) / (steps + tailAverage);
    updateRange(tail, begin, end, (piece, offset) =>
      addChunk(piece, parameters.subarray(offset, offset + piece.length), 0, 1),
    );
    const moved = move();
    updateRange(tail, begin, end, (piece, offset) => {
      const theta = parameters.subarray(offset);
      for (let i = 0; i < piece.length; i++) piece[i] = before * (piece[i]! - theta[i]!);
    });
    return moved;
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
    this.#isResidualZero = false;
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
  #moveWhole(delta: DeltaReader | undefined, step: OuterStep): EncodedFragment {
    const { parameters, residual } = this;
    const down = this.#down;
    const next = down === undefined || delta === undefined ? parameters : this.#newParameters();
    if (delta !== undefined) this.#step(delta, step, 0, parameters, next, updateRange);
    return down === undefined ? packWhole(parameters) : this.#adopt(down, next, parameters, residual);
  }

  #newParameters(): Float32Array {
    if (isStored(this.velocity)) return new Float32Array(this.layout.elements);
    this.#scratch ??= new Float32Array(this.layout.elements);
    return this.#scratch;
  }

  #moveChunks(codec: NumberCodecName, delta: DeltaReader | undefined, step: OuterStep, steps: number): EncodedFragment {
    const { elements } = this.layout;
    const isWhole = this.#down === undefined;
    // The step and the encoder both read θ from `base`, and the new θ passes between them in `wanted`.
    const memory = kernels();
    const payload = new Uint8Array(encodedBytes(codec, elements));
    const write = updateWriter(codec, elements, payload);
    for (let begin = 0; begin < elements; begin += CHUNK) {
      const end = Math.min(elements, begin + CHUNK);
      const theta = this.parameters.subarray(begin, end);
      const next = isWhole || delta === undefined ? theta : memory.wanted.subarray(0, theta.length);
      const base = memory.base.subarray(0, theta.length);
      const adopt = (residual: Float32Array): void =>
        write({ parameters: next, base, residual, sign: 1 }, this.#adopted(theta, residual), begin);
      this.#averaging(begin, end, steps, () => {
        base.set(theta);
        if (delta !== undefined) this.#step(delta, step, begin, base, next, updateInKernel);
        if (isWhole) encodeInto('f32', theta, payload.subarray(4 * begin, 4 * end));
        else if (this.#isResidualZero) adopt(chunks.zeros.subarray(0, theta.length));
        else updateInKernel(this.residual, begin, end, adopt);
      });
    }
    return { form: isWhole ? 'parameters' : 'update', codec, payload };
  }

  /** Updates the optimizer state from `begin` on. `theta` holds the θ of that range, and `next` receives the new one. */
  #step(
    delta: DeltaReader,
    step: OuterStep,
    begin: number,
    theta: Float32Array,
    next: Float32Array,
    update: typeof updateInKernel,
  ): void {
    const { layout, steps } = this;
    update(this.velocity, begin, begin + next.length, (velocity, offset) => {
      const end = offset + velocity.length;
      const apply = (second: Float32Array): void => {
        const into = { parameters: next.subarray(offset - begin, end - begin), velocity, second };
        const current = { ...into, parameters: theta.subarray(offset - begin, end - begin), steps };
        const change = delta(offset, end);
        // Computed first, because the step may overwrite θ.
        const plain = this.#plainSteps(current.parameters, change, offset, step);
        if (velocity.length === layout.elements) stepFragment(layout, current, change, step, into);
        else outerStep(current, change, step, into);
        for (const { at, values } of plain) {
          into.parameters.set(values, at);
          velocity.fill(0, at, at + values.length);
        }
      };
      if (this.second.length === 0) apply(EMPTY);
      else updateRange(this.second, offset, end, apply, chunks.second);
    });
  }

  /** The new values of the plain tensors in a piece that begins at `offset`. */
  #plainSteps(theta: Float32Array, delta: Float32Array, offset: number, { plainRate }: OuterStep) {
    if (plainRate === undefined) return [];
    return this.#plainRanges.flatMap(([begin, end]) => {
      const [at, to] = [Math.max(0, begin - offset), Math.min(theta.length, end - offset)];
      if (at >= to) return [];
      const values = theta.slice(at, to);
      for (let i = 0; i < values.length; i++) values[i] = values[i]! - plainRate * delta[at + i]!;
      return [{ at, values }];
    });
  }

  /** Encodes the change from `base` to `next`. */
  #adopt(down: Codec, next: Float32Array, base: Float32Array, residual: Floats): EncodedFragment {
    const update = { parameters: next, base, residual, sign: 1, memory: this.memory } as const;
    const { encoded, memory } = streamUpdate(down, update, this.#adopted(base, residual));
    this.memory = memory;
    return encoded;
  }

  /** The coordinator adopts the decoded value and carries the residual forward, so that all sides hold the same bits. */
  #adopted(base: Float32Array, residual: Floats): Outputs {
    return { arrives: base, residual: this.#settings.errorFeedback === false ? undefined : residual };
  }
}
