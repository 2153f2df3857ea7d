import { HelioError } from '../../../util/errors.ts';
import { elementsOfShape, type Manifest, type Statistic } from '../../protocol/manifest.ts';
import type { FRAGMENTATIONS } from '../../protocol/run-file/outer-names.ts';

export interface TensorLayout {
  readonly name: string;
  readonly elements: number;
  /** Omitted if only the element count matters. */
  readonly shape?: readonly number[];
  /** Number of rows, for a matrix. */
  readonly rows?: number;
  /** Layer index; absent for tensors outside the layers. */
  readonly layer?: number;
  /** Embeddings and output heads are merged by the plain mean and get their own fragment. */
  readonly role: 'embedding' | 'other';
  /** Set for running statistics (`statistics.ts`). */
  readonly statistic?: Statistic;
}

/** A subset of the parameters that is synchronized as a unit. Its tensors are concatenated in this order. */
export interface Fragment {
  readonly index: number;
  readonly tensors: readonly TensorLayout[];
  readonly elements: number;
}

/**
 * Partitions tensors into `count` fragments, keeping the model's order within each. With three or more fragments, the
 * embeddings get their own.
 *
 * @throws HelioError HELIO-1001 if there are fewer tensors or layers than fragments
 */
export function cutIntoFragments(
  tensors: readonly TensorLayout[],
  count: number,
  how: Fragmentation,
): readonly Fragment[] {
  if (count > tensors.length) throw tooMany(count, `${tensors.length} tensors`, tensors.length);
  const bins = how === 'balanced' ? balanced(tensors, count) : byLayers(tensors, count, how);
  const order = new Map(tensors.map((tensor, i) => [tensor.name, i]));
  return bins.map((bin, index) => ({
    index,
    tensors: bin.toSorted((a, b) => order.get(a.name)! - order.get(b.name)!),
    elements: bin.reduce((sum, t) => sum + t.elements, 0),
  }));
}

const tooMany = (count: number, what: string, max: number): HelioError =>
  new HelioError('HELIO-1001', `outer.fragments ${count} is more than the model's ${what}.`, `Choose at most ${max}.`);

/** Greedy bin packing of whole tensors, largest first (Decoupled DiLoCo, balanced tensor fragmentation). */
function balanced(tensors: readonly TensorLayout[], count: number): readonly (readonly TensorLayout[])[] {
  const bins: TensorLayout[][] = Array.from({ length: count }, () => []);
  const loads = new Float64Array(count);
  const place = (tensor: TensorLayout, first: number): void => {
    let lightest = first;
    for (let bin = first; bin < count; bin++) if (loads[bin]! < loads[lightest]!) lightest = bin;
    bins[lightest]!.push(tensor);
    loads[lightest]! += tensor.elements;
  };
  const others = tensors.filter(({ role }) => role !== 'embedding').length;
  // Separate the embeddings only if the other tensors can fill all remaining fragments.
  const apart = count >= 3 && others < tensors.length && others >= count - 1;
  for (const tensor of tensors.toSorted((a, b) => b.elements - a.elements)) {
    if (apart && tensor.role === 'embedding') bins[0]!.push(tensor);
    else place(tensor, apart ? 1 : 0);
  }
  return bins;
}

/**
 * Partitions by layer (Streaming DiLoCo, arXiv 2501.18512, section 2.1). `sequential` groups adjacent layers; `strided`
 * groups every P-th layer. Tensors outside the layers get their own fragment if there are three or more, and otherwise
 * join the first.
 */
function byLayers(
  tensors: readonly TensorLayout[],
  count: number,
  how: 'sequential' | 'strided',
): readonly (readonly TensorLayout[])[] {
  const numbers = [...new Set(tensors.flatMap(({ layer }) => layer ?? []))].sort((a, b) => a - b);
  const layers = numbers.length;
  const apart = count >= 3 && tensors.some(({ layer }) => layer === undefined) ? 1 : 0;
  const places = count - apart;
  if (places > layers)
    throw tooMany(
      count,
      `${layers} layers${apart === 1 ? ' plus one fragment for the other tensors' : ''}`,
      layers + apart,
    );
  const bins: TensorLayout[][] = Array.from({ length: count }, () => []);
  for (const tensor of tensors) {
    const layer = numbers.indexOf(tensor.layer ?? -1);
    if (layer < 0) bins[0]!.push(tensor);
    else bins[apart + (how === 'strided' ? layer % places : Math.floor((layer * places) / layers))]!.push(tensor);
  }
  return bins;
}

/** Concatenates a fragment's tensors into one flat array. */
export function pack(fragment: Fragment, arrays: ReadonlyMap<string, Float32Array>): Float32Array {
  const packed = new Float32Array(fragment.elements);
  let offset = 0;
  for (const { name, elements } of fragment.tensors) {
    const data = arrays.get(name);
    if (data?.length !== elements) {
      throw new HelioError(
        'HELIO-3001',
        `Tensor ${name} has ${data?.length ?? 'no'} elements; expected ${elements}.`,
        "The weights belong to another model. Use this run's weights.",
      );
    }
    packed.set(data, offset);
    offset += elements;
  }
  return packed;
}

/** The fragment's tensors as views into `packed`. */
export function unpack(fragment: Fragment, packed: Float32Array): ReadonlyMap<string, Float32Array> {
  let offset = 0;
  return new Map(
    fragment.tensors.map(({ name, elements }) => {
      offset += elements;
      return [name, packed.subarray(offset - elements, offset)];
    }),
  );
}

export const shapeOf = ({ shape, rows, elements }: TensorLayout): readonly number[] =>
  shape ?? (rows === undefined ? [elements] : [rows, elements / rows]);

export const manifestOf = (fragments: readonly Fragment[]): Manifest => ({
  tensors: fragments.flatMap(({ tensors }, fragment) => {
    let end = 0;
    return tensors.map((tensor) => {
      const offset = end;
      end += tensor.elements;
      const { name, role, statistic } = tensor;
      return { name, shape: [...shapeOf(tensor)], role, fragment, offset, ...(statistic && { statistic }) };
    });
  }),
});

/** The inverse of {@link manifestOf}. The manifest must have passed `faultOf`, so that its fragments have no gaps. */
export function fragmentsIn({ tensors }: Manifest): readonly Fragment[] {
  const fragments: { index: number; tensors: TensorLayout[]; elements: number }[] = [];
  for (const { name, shape, role, fragment, statistic } of tensors) {
    fragments[fragment] ??= { index: fragment, tensors: [], elements: 0 };
    const elements = elementsOfShape(shape);
    const [rows, ...rest] = shape;
    fragments[fragment].tensors.push({
      name,
      shape,
      elements,
      role,
      ...(rest.length > 0 ? { rows: rows! } : {}),
      ...(statistic && { statistic }),
    });
    fragments[fragment].elements += elements;
  }
  return fragments;
}

/** `balanced`: nearly equal sizes. `sequential`: adjacent layers. `strided`: every P-th layer. */
export type Fragmentation = (typeof FRAGMENTATIONS)[number];
