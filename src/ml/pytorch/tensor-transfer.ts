import { HelioError } from '../../util/errors.ts';
import { elementsOf, type ParameterArrays } from '../tensor/parameters.ts';
import { sourceOf, type TensorSource } from '../tensor/tensor-source.ts';
import type { EngineChannel } from './engine-channel.ts';
import type { Frame } from './frames.ts';
import { type BufferedSource, isBuffered } from './host-buffers.ts';

/** Elements [begin, end) of a tensor, in row-major order. */
type Piece = readonly [name: string, begin: number, end: number];

/** Elements per request. No process holds a second copy of more than this. */
const REQUEST_ELEMENTS = 2 ** 20;

/**
 * Streams tensors to Python, unless its host buffers hold them. With `from`, each payload has a second half: the same
 * pieces of those tensors.
 */
export async function sendTensors(
  channel: EngineChannel,
  header: Frame['header'],
  sources: ReadonlyMap<string, TensorSource>,
  from?: ReadonlyMap<string, TensorSource>,
): Promise<void> {
  const halves = from === undefined ? [sources] : [sources, from];
  if (header.op === 'write' && sources.size > 0 && halves.every((half) => [...half.values()].every(isBuffered))) {
    const placesOf = (name: string) => halves.map((half) => (half.get(name) as BufferedSource).hostBuffer);
    const tensors = [...sources.keys()].map((name) => [name, ...placesOf(name)]);
    await channel.request({ ...header, op: 'write_buffered', tensors });
    return;
  }
  for (const pieces of requestsOf([...sources].map(([name, source]) => [name, elementsOf(source)]))) {
    const data = new Float32Array(halves.length * pieces.reduce((sum, [, begin, end]) => sum + end - begin, 0));
    let offset = 0;
    for (const half of halves)
      for (const [name, begin, end] of pieces) {
        const piece = half.get(name)!.read(begin, end);
        if (piece.length !== end - begin)
          throw new HelioError(
            'HELIO-3001',
            `Tensor ${name} is smaller than in the model.`,
            'Use the checkpoint of this run.',
          );
        data.set(piece, offset);
        offset += piece.length;
      }
    await channel.request({ ...header, pieces }, new Uint8Array(data.buffer));
  }
}

/** The arrays that `shapes` names. Lazy ones stay lazy. */
export const sourcesIn = (
  arrays: ParameterArrays,
  shapes: ReadonlyMap<string, readonly number[]>,
): Map<string, TensorSource> =>
  new Map(
    [...shapes].flatMap(([name, shape]) => (arrays.has(name) ? [[name, sourceOf(arrays, name, shape)] as const] : [])),
  );

/** Splits large tensors and groups small ones into requests of {@link REQUEST_ELEMENTS}. */
export function* requestsOf(
  tensors: readonly (readonly [name: string, elements: number])[],
): Generator<readonly Piece[]> {
  let pieces: Piece[] = [];
  let free = REQUEST_ELEMENTS;
  for (const [name, elements] of tensors)
    for (let begin = 0; begin < elements;) {
      const end = Math.min(elements, begin + free);
      pieces.push([name, begin, end]);
      free -= end - begin;
      begin = end;
      if (free > 0) continue;
      yield pieces;
      [pieces, free] = [[], REQUEST_ELEMENTS];
    }
  if (pieces.length > 0) yield pieces;
}

/** A classifier's outputs for each example of `inputs` [examples, …shape]. */
export async function requestOutputs(
  channel: Pick<EngineChannel, 'request'>,
  inputs: Float32Array,
  shape: readonly number[],
): Promise<Float32Array[]> {
  const count = inputs.length / elementsOf({ shape });
  if (count === 0) return [];
  const { payload } = await channel.request(
    { op: 'predict', shape: [count, ...shape] },
    new Uint8Array(inputs.slice().buffer),
  );
  const outputs = new Float32Array(payload.buffer);
  const width = outputs.length / count;
  return Array.from({ length: count }, (_, row) => outputs.subarray(row * width, (row + 1) * width));
}
