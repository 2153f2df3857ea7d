import { type Fragment, shapeOf } from '../../exchange/outer/fragments/fragments.ts';
import { HelioError } from '../../util/errors.ts';
import type { StoredFloats } from '../../util/floats.ts';

/** Streams a run's tensors in pieces: they total several times the model's size, so only the merge workers hold all. */

/** All tensors in a checkpoint, by tensor name. */
export interface AggregationState {
  readonly parameters: ReadonlyMap<string, Float32Array>;
  /** Outer optimizer state: the momentum v and, if used, the second moment. */
  readonly velocity: ReadonlyMap<string, Float32Array>;
  readonly second: ReadonlyMap<string, Float32Array>;
  /** Error feedback residual of the lossy downlink codec. */
  readonly residual: ReadonlyMap<string, Float32Array>;
  /** Offset from the parameters to the running average of all merged models. */
  readonly tail: ReadonlyMap<string, Float32Array>;
  /** By fragment: the downlink codec's state, and the number of outer steps. */
  readonly memories: readonly Float32Array[];
  readonly steps: readonly number[];
}

/** The array-valued parts of {@link AggregationState}. */
export const STATE_PARTS = ['parameters', 'velocity', 'second', 'residual', 'tail', 'memory'] as const;
export type StatePart = (typeof STATE_PARTS)[number];

/** A slice of one part of one fragment, starting at `offset`. */
export interface StatePiece {
  readonly part: StatePart;
  readonly fragment: number;
  readonly offset: number;
  /** The values. They have their own buffer, which is transferred to the worker thread. */
  readonly data: Float32Array<ArrayBuffer>;
}

export interface StatePieces {
  /** Versions, by fragment; empty for a new run. */
  readonly steps: readonly number[];
  /** How many of those versions are not outer steps of these tensors, because of rollbacks. */
  readonly skipped?: readonly number[];
  /** The checkpoint that the pieces come from. Workers read it themselves if it has one file per slice. */
  readonly blobs?: Readonly<Record<string, string>>;
  /** Iterated again for each worker that is lost before the next checkpoint. */
  readonly pieces: AsyncIterable<StatePiece> | Iterable<StatePiece>;
}

const PIECE_ELEMENTS = 2 ** 22;

/** Cuts named arrays into pieces, reading each array only when it is needed. A new run has only parameters. */
export function* piecesOf(
  fragments: readonly Fragment[],
  state: Pick<AggregationState, 'parameters'> & Partial<AggregationState>,
): Generator<StatePiece> {
  for (const part of ['parameters', 'velocity', 'second', 'residual', 'tail'] as const) {
    const arrays = state[part];
    if (arrays === undefined || arrays.size === 0) continue;
    for (const [fragment, { tensors }] of fragments.entries()) {
      let offset = 0;
      for (const { name, elements } of tensors) {
        const array = arrays.get(name);
        if (array?.length !== elements) throw tensorSizeMismatch(name, array?.length, elements);
        yield* cut(part, fragment, offset, array);
        offset += elements;
      }
    }
  }
  for (const [fragment, memory] of (state.memories ?? []).entries()) yield* cut('memory', fragment, 0, memory);
}

function* cut(part: StatePart, fragment: number, offset: number, array: Float32Array): Generator<StatePiece> {
  for (let at = 0; at < array.length; at += PIECE_ELEMENTS)
    yield { part, fragment, offset: offset + at, data: array.slice(at, at + PIECE_ELEMENTS) };
}

export function tensorOffsets(fragments: readonly Fragment[]) {
  const places = new Map<
    string,
    {
      readonly fragment: number;
      readonly offset: number;
      readonly elements: number;
      readonly shape: readonly number[];
    }
  >();
  for (const [fragment, { tensors }] of fragments.entries()) {
    let offset = 0;
    for (const tensor of tensors) {
      places.set(tensor.name, { fragment, offset, elements: tensor.elements, shape: shapeOf(tensor) });
      offset += tensor.elements;
    }
  }
  return places;
}

type Destination = Pick<StoredFloats, 'length' | 'set'>;

/** Copies pieces into their arrays, and checks that none is missing. */
export class StateLoader {
  readonly #fragments: readonly Fragment[];
  readonly #array: (part: StatePart, fragment: number) => Destination;
  readonly #placed = new Map<string, number>();

  /** @param array returns the destination array; empty if that part is unused */
  constructor(fragments: readonly Fragment[], array: (part: StatePart, fragment: number) => Destination) {
    this.#fragments = fragments;
    this.#array = array;
  }

  /** @throws HelioError HELIO-3001 if the piece does not fit */
  put({ part, fragment, offset, data }: StatePiece): void {
    const array = this.#array(part, fragment);
    // The run's settings have changed since this state was saved, and no longer use this part.
    if (array.length === 0) return;
    if (offset + data.length > array.length)
      throw tensorSizeMismatch(`${part} ${fragment}`, offset + data.length, array.length);
    array.set(data, offset);
    const key = `${part} ${fragment}`;
    this.#placed.set(key, (this.#placed.get(key) ?? 0) + data.length);
  }

  /** @throws HelioError HELIO-3001 if parameters are missing, or another part of a fragment is incomplete */
  requireAll(): void {
    for (const fragment of this.#fragments.keys()) {
      for (const part of STATE_PARTS) {
        const [placed, wanted] = [this.#placed.get(`${part} ${fragment}`) ?? 0, this.#array(part, fragment).length];
        if (placed !== wanted && (part === 'parameters' || placed > 0))
          throw tensorSizeMismatch(`${part} ${fragment}`, placed, wanted);
      }
    }
  }
}

export const tensorSizeMismatch = (name: string, found: number | undefined, wanted: number): HelioError =>
  new HelioError(
    'HELIO-3001',
    `Tensor ${name} has ${found ?? 'no'} elements, but ${wanted} are expected.`,
    'The weights belong to another model. Use the weights of this run.',
  );
