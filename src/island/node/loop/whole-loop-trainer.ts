import { codecFor } from '../../../exchange/outer/codecs/index.ts';
import type { Fragment } from '../../../exchange/outer/fragments/fragments.ts';
import { type Floats, isStored, loadFloats, zerosLike } from '../../../util/floats.ts';
import type { FragmentClock } from '../../core/fragment-clock.ts';
import type { ExchangeState } from '../../core/fragment-exchange.ts';
import type {
  Assignment,
  IslandTrainer,
  KeptProgress,
  StagedProgress,
  StagingTrainer,
} from '../../core/trainer-interface.ts';
import { type LoopArray, LoopTrainer } from './loop-trainer.ts';
import { sendsDeltas } from './slice-owners.ts';

type LoopBuffer = NonNullable<LoopArray>;

/** 4 MiB: copying a piece delays no message by more than a few milliseconds. */
const PIECE_ELEMENTS = 2 ** 20;

/** Snapshots reuse their buffers, because a GPU's copies pin them. */
const captured = (fragment: number): LoopBuffer => ({ buffer: `captured ${fragment}` });
const copy = (fragment: number): LoopBuffer => ({ buffer: `copy ${fragment}` });
const staged = (id: number): LoopBuffer => ({ buffer: `merge ${id}` });
/** Global parameters that were not staged. */
const loaded = (fragment: number): LoopBuffer => ({ buffer: `global ${fragment}` });
const ORIGIN: LoopBuffer = { buffer: 'origin' };

/** A loop whose fragments pass whole through the island, which encodes and masks them. Rank 0's buffers hold them. */
export class WholeLoopTrainer extends LoopTrainer implements StagingTrainer {
  #layout: readonly Fragment[] = [];
  /** Set if the island keeps the global model on disk. Its other arrays are then stored there too. */
  #onDisk: Floats | undefined;
  readonly #newest: LoopBuffer[] = [];
  readonly #copied: Promise<void>[] = [];
  /** The fragment of each staged merge, by its id. */
  readonly #merges = new Map<number, number>();

  override async prepare(assignment: Assignment, fragments: readonly Floats[]): Promise<void> {
    await super.prepare(assignment, fragments);
    this.#layout = assignment.fragments;
    this.#onDisk = fragments.find(isStored);
    for (const [fragment, global] of fragments.entries()) {
      for (const each of [captured, copy]) await this.#allocate(each(fragment), global.length);
      this.#newest[fragment] = await this.#write(loaded(fragment), global);
    }
  }

  protected override get sliceElements(): null {
    return null;
  }

  protected override newest(fragment: number): LoopBuffer {
    return this.#newest[fragment]!;
  }

  /** Masking needs the snapshot at once, and staging would hold a whole one in memory. */
  async canStage(): Promise<boolean> {
    return this.parts.job.outer.secureAggregation === undefined && this.#onDisk === undefined;
  }

  async capture(fragment: number): Promise<void> {
    this.#copied[fragment] = (await this.read(fragment, captured(fragment))).copied;
  }

  async readCaptured(fragment: number, begin: number, end: number): Promise<Float32Array<ArrayBuffer>> {
    await this.#copied[fragment];
    return this.#piece(captured(fragment), begin, end);
  }

  async stage(fragment: number, id: number, begin: number, piece: Float32Array): Promise<void> {
    this.#merges.set(id, fragment);
    if (begin === 0) await this.#allocate(staged(id), this.#layout[fragment]!.elements);
    await this.#writePiece(staged(id), begin, piece);
  }

  async takeStaged(fragment: number, id: number, kept: StagedProgress): Promise<void> {
    this.#newest[fragment] = staged(id);
    await this.#copied[fragment];
    if (kept.kind === 'share') await this.apply(fragment, kept);
    else await this.apply(fragment, { ...kept, from: 'handing-in' }, captured(fragment));
    await this.#free(loaded(fragment));
    for (const [earlier, of] of this.#merges) {
      if (of !== fragment || earlier >= id) continue;
      this.#merges.delete(earlier);
      await this.#free(staged(earlier));
    }
  }

  async saved(): Promise<void> {}

  override async snapshot(fragment: number): Promise<Float32Array> {
    const own = new Float32Array(this.#layout[fragment]!.elements);
    await this.snapshotInto(fragment, own);
    return own;
  }

  async snapshotInto(fragment: number, target: Floats): Promise<void> {
    await (await this.read(fragment, copy(fragment))).copied;
    await this.#readInto(copy(fragment), target);
  }

  override async take(fragment: number, parameters: Floats, kept: KeptProgress): Promise<void> {
    this.#newest[fragment] = await this.#write(loaded(fragment), parameters);
    if (kept.kind === 'share') return this.apply(fragment, kept);
    await this.apply(fragment, { ...kept, from: 'receipt' }, await this.#write(ORIGIN, kept.from));
    await this.#free(ORIGIN);
  }

  override async save(
    checkpoint: string | null,
    clocks: readonly FragmentClock[],
    exchange?: ExchangeState,
  ): Promise<void> {
    if (!this.stores(checkpoint)) return;
    const arrays = [...exchange!.residuals, ...exchange!.memories];
    await this.#withCodecState(async (state) => {
      for (const [i, { buffer, elements }] of state.entries())
        if (elements > 0) await this.#write({ buffer }, arrays[i]!);
      await this.saveFrom(checkpoint, clocks, state);
    });
  }

  override restore(checkpoint: string | null, versions: readonly number[]): ReturnType<IslandTrainer['restore']> {
    return this.#withCodecState(async (state) => {
      const restored = await this.restoreInto(checkpoint, versions, state);
      if (restored === null) return null;
      const [residuals, memories]: [Floats[], Float32Array[]] = [[], []];
      for (const { elements, ...array } of state.slice(0, this.#layout.length).filter(({ elements }) => elements > 0))
        residuals.push(
          await this.#readInto(array, this.#onDisk ? zerosLike(this.#onDisk, elements) : new Float32Array(elements)),
        );
      for (const { elements, ...array } of state.slice(this.#layout.length))
        memories.push(await this.#readInto(array, new Float32Array(elements)));
      return { ...restored, exchange: { residuals, memories } };
    });
  }

  /** Allocates the arrays of a checkpoint: each fragment's residual, unless the codec is lossless, then its memory. */
  async #withCodecState<T>(
    use: (state: readonly (LoopBuffer & { readonly elements: number })[]) => Promise<T>,
  ): Promise<T> {
    const { outer } = this.parts.job;
    const state = [
      ...this.#layout.map(({ elements }) => (sendsDeltas(outer) ? elements : 0)),
      ...this.#layout.map((fragment) => codecFor(outer.upCodec, fragment).memoryElements),
    ].map((elements, i) => ({ buffer: `codec ${i}`, elements }));
    for (const each of state) await this.#allocate(each, each.elements);
    const result = await use(state);
    for (const each of state) await this.#free(each);
    return result;
  }

  #allocate({ buffer }: LoopBuffer, elements: number): Promise<void> {
    return this.parts.channel.inBackground(null, 'allocate', [buffer, elements]);
  }

  #free({ buffer }: LoopBuffer): Promise<void> {
    return this.parts.channel.inBackground(null, 'free', [buffer]);
  }

  async #write(target: LoopBuffer, floats: Floats): Promise<LoopBuffer> {
    await this.#allocate(target, floats.length);
    for (let begin = 0; begin < floats.length; begin += PIECE_ELEMENTS)
      await this.#writePiece(target, begin, loadFloats(floats, begin, Math.min(floats.length, begin + PIECE_ELEMENTS)));
    return target;
  }

  #writePiece({ buffer }: LoopBuffer, begin: number, piece: Float32Array): Promise<void> {
    const bytes = new Uint8Array(piece.buffer, piece.byteOffset, piece.byteLength);
    return this.parts.channel.inBackground(null, 'write', [buffer, begin], bytes);
  }

  async #readInto<F extends Floats>(source: LoopBuffer, target: F): Promise<F> {
    for (let begin = 0; begin < target.length; begin += PIECE_ELEMENTS)
      target.set(await this.#piece(source, begin, Math.min(target.length, begin + PIECE_ELEMENTS)), begin);
    return target;
  }

  async #piece({ buffer }: LoopBuffer, begin: number, end: number): Promise<Float32Array<ArrayBuffer>> {
    const bytes = await this.parts.channel.inBackground<Uint8Array<ArrayBuffer>>(null, 'read', [buffer, begin, end]);
    return new Float32Array(bytes.buffer);
  }
}
