import { elementsOf, type ParameterArrays } from '../../../ml/tensor/parameters.ts';
import { LazyArrays, sourceOf, type TensorSource } from '../../../ml/tensor/tensor-source.ts';
import type { HostBuffers, TrainingEngine } from '../../../ml/training/training-engine.ts';
import { type Floats, loadFloats, PIECE_ELEMENTS, release } from '../../../util/floats.ts';

type Engine = Pick<TrainingEngine, 'copyTo' | 'buffers'>;

/** Host buffers that outlive their engine. Each is in the engine's process or, if it was made without one, here. */
export class SuspendableBuffers implements HostBuffers {
  readonly #shapes: ReadonlyMap<string, readonly number[]>;
  readonly #engine: () => Engine;
  /** The lengths of the buffers that the engine holds. */
  readonly #inEngine = new Map<string, number>();
  readonly #here = new Map<string, Floats>();
  #tail: Promise<unknown> = Promise.resolve();

  /** @param engine returns the current engine, or its stand-in */
  constructor(shapes: ReadonlyMap<string, readonly number[]>, engine: () => Engine) {
    this.#shapes = shapes;
    this.#engine = engine;
  }

  /**
   * Copies the engine's buffers into new arrays, and then calls `replaceEngine`, with no other call in between.
   * If either fails, the engine keeps the buffers.
   */
  evacuate(allocate: (length: number) => Floats, replaceEngine: () => Promise<void>): Promise<void> {
    return this.#serialized(async () => {
      const copies = new Map<string, Floats>();
      try {
        for (const [buffer, length] of this.#inEngine) {
          const copy = allocate(length);
          copies.set(buffer, copy);
          for (let begin = 0; begin < length; begin += PIECE_ELEMENTS)
            copy.set(await this.#remote!.read(buffer, begin, Math.min(length, begin + PIECE_ELEMENTS)), begin);
        }
        for (const [buffer, copy] of copies) this.#here.set(buffer, copy);
        await replaceEngine();
        this.#inEngine.clear();
      } catch (error) {
        for (const [buffer, copy] of copies) {
          this.#here.delete(buffer);
          release(copy);
        }
        throw error;
      }
    });
  }

  /** Registers a buffer that the engine made by itself. */
  adopt(buffer: string, length: number): void {
    this.#inEngine.set(buffer, length);
  }

  capture(buffer: string, names: readonly string[], isOnlyRead?: boolean): Promise<void> {
    return this.#serialized(async () => {
      this.#freeHere(buffer);
      const length = names.reduce((sum, name) => sum + elementsOf({ shape: this.#shapes.get(name)! }), 0);
      const here = this.#place(buffer, length);
      await (here ? this.#engine().copyTo(names, here) : this.#remote!.capture(buffer, names, isOnlyRead));
    });
  }

  read(buffer: string, begin: number, end: number): Promise<Float32Array<ArrayBuffer>> {
    return this.#serialized(async () => {
      const here = this.#here.get(buffer);
      return here === undefined ? this.#remote!.read(buffer, begin, end) : loadFloats(here, begin, end).slice();
    });
  }

  fill(
    buffer: string,
    length: number,
    begin: number,
    piece: Float32Array<ArrayBuffer>,
    names?: readonly string[],
  ): Promise<void> {
    return this.#serialized(async () => {
      const here = this.#here.get(buffer) ?? this.#place(buffer, length);
      if (here === undefined) await this.#remote!.fill(buffer, length, begin, piece, names);
      else here.set(piece, begin);
    });
  }

  free(buffer: string): Promise<void> {
    return this.#serialized(async () => {
      this.#freeHere(buffer);
      if (this.#inEngine.delete(buffer)) await this.#remote!.free(buffer);
    });
  }

  /** The arrays stay readable after a suspension, but only an engine that runs now can take them without a transfer. */
  arrays(buffer: string, names: readonly string[]): ParameterArrays {
    const remote = this.#inEngine.has(buffer) ? this.#remote!.arrays(buffer, names) : undefined;
    let filled = 0;
    const sources = names.map((name): [string, TensorSource] => {
      const [shape, offset] = [this.#shapes.get(name)!, filled];
      filled += elementsOf({ shape });
      const inEngine = remote && sourceOf(remote, name, shape);
      const read = (begin: number, end: number): Float32Array => {
        const here = this.#here.get(buffer);
        return here === undefined ? inEngine!.read(begin, end) : loadFloats(here, offset + begin, offset + end);
      };
      return [name, { ...inEngine, shape, read }];
    });
    return new LazyArrays(new Map(sources));
  }

  release(): void {
    for (const buffer of this.#here.keys()) this.#freeHere(buffer);
  }

  get #remote(): HostBuffers | undefined {
    return this.#engine().buffers;
  }

  /** Decides where a buffer is. @returns its new array, unless it is in the engine */
  #place(buffer: string, length: number): Floats | undefined {
    if (this.#remote === undefined) this.#here.set(buffer, new Float32Array(length));
    else this.#inEngine.set(buffer, length);
    return this.#here.get(buffer);
  }

  #freeHere(buffer: string): void {
    release(this.#here.get(buffer));
    this.#here.delete(buffer);
  }

  #serialized<T>(work: () => Promise<T>): Promise<T> {
    const mine = this.#tail.then(work);
    this.#tail = mine.catch(() => {});
    return mine;
  }
}
