/** Moves a model's weights into and out of the merge workers, without a whole copy in the coordinator's memory. */

import type { Fragment } from '../../../exchange/outer/fragments/fragments.ts';
import { elementsOf, type ParameterArrays } from '../../../ml/tensor/parameters.ts';
import { LazyArrays, sourcesOf, sourceWithin } from '../../../ml/tensor/tensor-source.ts';
import type { FloatFolder } from '../../../util/float-files.ts';
import type { Floats } from '../../../util/floats.ts';
import {
  type StatePiece,
  type StatePieces,
  tensorOffsets,
  tensorSizeMismatch,
} from '../../aggregation/state-pieces.ts';
import type { WorkerAggregation } from '../../aggregation/worker-aggregation.ts';
import type { Checkpointed } from './run-checkpoint.ts';

const PIECE_ELEMENTS = 2 ** 20;
/** A model with this many values (256 MiB) is read from disk when the run ends. */
const LARGE_ELEMENTS = 2 ** 26;

/** The state of a run that starts from these weights. They are read in pieces, and again for each lost worker. */
export function stateFrom(parameters: ParameterArrays, fragments: readonly Fragment[]): StatePieces {
  function* pieces(): Generator<StatePiece> {
    const sources = new Map(sourcesOf(parameters));
    for (const [name, { fragment, offset, elements }] of tensorOffsets(fragments)) {
      const source = sources.get(name);
      if (source === undefined || elementsOf(source) !== elements)
        throw tensorSizeMismatch(name, source && elementsOf(source), elements);
      for (let at = 0; at < elements; at += PIECE_ELEMENTS) {
        const data = new Float32Array(Math.min(PIECE_ELEMENTS, elements - at));
        if (source.readInto === undefined) data.set(source.read(at, at + data.length));
        else source.readInto(data, at);
        yield { part: 'parameters', fragment, offset: offset + at, data };
      }
    }
  }
  return { steps: [], pieces: { [Symbol.iterator]: pieces } };
}

/** Where to keep a further copy of the model; undefined if it is small enough for memory. */
export const folderForCopy = ({ fragments, scratch }: Checkpointed): FloatFolder | undefined =>
  fragments.reduce((sum, { elements }) => sum + elements, 0) >= LARGE_ELEMENTS ? scratch : undefined;

/** The final weights, which last until the aggregation closes. No other call of it may follow. */
export async function readResult(aggregation: WorkerAggregation): Promise<ParameterArrays> {
  // Threads hand their arrays over, which needs no further memory.
  if (!aggregation.isRemote) return aggregation.takeResult();
  await aggregation.settle();
  const copies: Floats[] = [];
  for (const fragment of aggregation.fragments.keys()) copies.push(await aggregation.snapshot(fragment));
  const sources = [...tensorOffsets(aggregation.fragments)].map(
    ([name, { fragment, offset, shape }]) => [name, sourceWithin(copies[fragment]!, offset, shape)] as const,
  );
  return new LazyArrays(new Map(sources));
}
