import { elementsOf } from '../tensor/parameters.ts';
import { inStoredPrecision, type TensorSource } from '../tensor/tensor-source.ts';
import { concatenated, gather } from '../tensor/tensor-views.ts';

/**
 * Remembers the quantized bytes from which a tensor is dequantized, so that islands can download and hold those.
 * `models/base_file.py` reads them.
 */

export type PublishedFormat = 'mxfp4' | 'fp8' | 'nf4' | 'fp4';

export interface Published {
  readonly format: PublishedFormat;
  /** The checkpoint's tensors, by the suffix that follows the parameter's name, such as `_scales`. */
  readonly parts: ReadonlyMap<string, TensorSource>;
  /** In an island's memory, where each row has its own scales. */
  readonly bytesPerWeight: number;
  /** The rows and columns of an FP8 matrix that share a scale. Undefined if the whole matrix does. */
  readonly blockSize?: readonly number[] | undefined;
}

type Tensors = ReadonlyMap<string, TensorSource>;

/** By identity, so that no changed copy of a tensor is taken for the published one. */
const PUBLISHED = new WeakMap<TensorSource, Published>();

export const markPublished = (tensor: TensorSource, published: Published): void =>
  void PUBLISHED.set(tensor, published);

/** Marks `whole`, which has the rows of FP8 `parts` one after the other, unless a scale would span two parts. */
export function markConcatenated(whole: TensorSource, parts: readonly TensorSource[]): TensorSource {
  const published = parts.map((part) => PUBLISHED.get(part));
  const [blockRows, blockColumns] = published[0]?.blockSize ?? [];
  if (blockRows === undefined || blockColumns === undefined) return whole;
  if (parts.some(({ shape }, i) => published[i] === undefined || shape.length !== 2 || shape[0]! % blockRows !== 0))
    return whole;
  const [rows, columns] = whole.shape.slice(-2) as [number, number];
  const scaleShape = [...whole.shape.slice(0, -2), rows / blockRows, Math.ceil(columns / blockColumns)];
  const [codes, scales] = ['', '_scale_inv'].map((suffix) => published.map((each) => each!.parts.get(suffix)!));
  const joined = new Map([
    ['', joinedBytes(codes!, whole.shape)],
    ['_scale_inv', concatenated(scales!, scaleShape)],
  ]);
  markPublished(whole, { ...published[0]!, parts: joined });
  return whole;
}

/** Like `concatenated`, for tensors of one byte per element. */
function joinedBytes(parts: readonly TensorSource[], shape: readonly number[]): TensorSource {
  const sizes = parts.map(elementsOf);
  const read = (begin: number, end: number): Uint8Array =>
    gather(new Uint8Array(end - begin), begin, sizes, (i, from, to) => parts[i]!.stored!.read(from, to));
  const { stored, read: refuse } = parts[0]!;
  return { shape, read: refuse, stored: { type: stored!.type, byteLength: elementsOf({ shape }), read } };
}

/** For `model.published`. Undefined if no tensor is published in a form that islands can hold. */
export function publishedForm(
  tensors: Tensors,
): { readonly format: PublishedFormat; readonly bytesPerWeight: number } | undefined {
  const matrices = [...tensors]
    .filter(([name, { shape }]) => shape.length >= 2 && /\.\d+\./.test(name) && !name.endsWith('bias'))
    .map(([, tensor]) => tensor);
  const format = matrices.map((each) => PUBLISHED.get(each)?.format).find((each) => each !== undefined);
  if (format === undefined) return undefined;
  const total = (factor: (tensor: TensorSource) => number): number =>
    matrices.reduce((sum, each) => sum + factor(each) * elementsOf(each), 0);
  const bytes = total((each) => PUBLISHED.get(each)?.bytesPerWeight ?? (each.half === undefined ? 4 : 2));
  return { format, bytesPerWeight: Math.ceil((1e4 * bytes) / total(() => 1)) / 1e4 };
}

/**
 * The content of a safetensors file in which each quantized tensor is as it was published, under its parameter's name.
 * `expandPublished` reverses this. Tensors keep the order of the checkpoint, so that the Hub serves them in few ranges.
 */
export function asPublished(tensors: Tensors): {
  readonly tensors: Tensors;
  readonly metadata: Readonly<Record<string, string>>;
} {
  const parts = [...tensors].flatMap(([name, tensor]) =>
    [...(PUBLISHED.get(tensor)?.parts ?? [['', tensor] as const])].map(
      ([suffix, part]) => [name + suffix, inStoredPrecision(part)] as const,
    ),
  );
  const placeOf = ({ place = { file: '', begin: 0 } }: TensorSource) => place;
  const inOrder = parts.toSorted(([, first], [, second]) => {
    const [a, b] = [placeOf(first), placeOf(second)];
    return a.file === b.file ? a.begin - b.begin : a.file < b.file ? -1 : 1;
  });
  const { format, blockSize } = [...tensors.values()].map((each) => PUBLISHED.get(each)).find(Boolean) ?? {};
  const settings =
    format === 'fp8' || format === 'mxfp4'
      ? { quant_method: format, weight_block_size: blockSize }
      : { quant_method: 'bitsandbytes', load_in_4bit: true };
  const metadata = { format: 'pt', ...(format && { quantization_config: JSON.stringify(settings) }) };
  return { tensors: new Map(inOrder), metadata };
}
