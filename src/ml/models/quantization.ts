import type { Graph } from '../engine/graph.ts';
import type { Int8Matrix } from '../engine/int8.ts';
import type { Value } from '../engine/ir/ir.ts';
import { type Feeds, floatTensor, int8Tensor, type Tensor } from '../engine/session.ts';
import { type Int8Weights, quantizeMatrix } from '../tensor/int8.ts';
import { countParameters, type ParameterArrays, type ParameterSpec } from '../tensor/parameters.ts';
import { sourceOf } from '../tensor/tensor-source.ts';

/** Chooses the weights of a frozen base that are held in eight bits, declares them in a graph, and quantizes them. */

export type Quantization = 'int8' | 'none';

/** How an engine holds a frozen base. `protocol/base-storage.ts` documents the fields. */
export interface BaseStorage {
  readonly format: 'none' | 'int8' | 'rotated-int8' | 'nf4';
  readonly unquantized?: readonly string[] | undefined;
}

/** Frozen matrices and token tables. Vectors and position tables are small, and stay in float32. */
export const isQuantized = ({ frozen, role, byPosition }: ParameterSpec, quantization: Quantization): boolean =>
  quantization === 'int8' && frozen === true && (role === 'matrix' || (role === 'embedding' && byPosition !== true));

/** Memory of the frozen parameters among `specs`, without the scales. */
export function frozenBytes(specs: readonly ParameterSpec[], quantization: Quantization): number {
  const narrow = countParameters(specs.filter((spec) => isQuantized(spec, quantization)));
  return 4 * countParameters(specs.filter(({ frozen }) => frozen === true)) - 3 * narrow;
}

/** The graph inputs of a model's parameters, for `forwardPass`. */
export interface DeclaredParameters {
  /** One graph value per parameter spec. A quantized parameter is represented by its int8 codes. */
  readonly values: readonly Value[];
  readonly int8: ReadonlyMap<string, Int8Matrix>;
}

/** @param precise see {@link Int8Matrix.precise} */
export function declareParameters(
  graph: Graph,
  specs: readonly ParameterSpec[],
  quantization: Quantization,
  precise = false,
): DeclaredParameters {
  const int8 = new Map<string, Int8Matrix>();
  const values = specs.map((spec) => {
    const { name } = spec;
    if (!isQuantized(spec, quantization)) return graph.input(name, 'float32', spec.shape);
    const [inputs, outputs] = sidesOf(spec);
    const codes = graph.input(name, 'int8', [inputs, outputs]);
    const scales = graph.input(`${name}:scales`, 'float32', [outputs]);
    const mean = isTable(spec) ? { mean: graph.input(`${name}:mean`, 'float32', [inputs]) } : {};
    int8.set(name, { codes, scales, ...mean, precise });
    return codes;
  });
  return { values, int8 };
}

/**
 * The inputs of the quantized parameters that {@link declareParameters} declares. Any number of sessions can share them.
 * @param ready the parameters that have been quantized already
 */
export function quantizedFeeds(
  specs: readonly ParameterSpec[],
  parameters: ParameterArrays,
  quantization: Quantization,
  ready: ReadonlyMap<string, Int8Weights> = new Map(),
): Feeds {
  const feeds: Record<string, Tensor> = {};
  for (const spec of specs) {
    if (!isQuantized(spec, quantization)) continue;
    const { name } = spec;
    const { codes, scales, mean } = ready.get(name) ?? quantizeParameter(spec, parameters);
    feeds[name] = int8Tensor(codes, sidesOf(spec));
    feeds[`${name}:scales`] = floatTensor(scales, [scales.length]);
    if (isTable(spec)) feeds[`${name}:mean`] = floatTensor(mean, [mean.length]);
  }
  return feeds;
}

export const quantizeParameter = (spec: ParameterSpec, parameters: ParameterArrays): Int8Weights =>
  quantizeMatrix(sourceOf(parameters, spec.name, spec.shape), layoutOf(spec), isTable(spec));

const isTable = ({ role }: ParameterSpec): boolean => role === 'embedding';
/** A token table has one output channel per token. */
const layoutOf = (spec: ParameterSpec): 'in-out' | 'out-in' => (isTable(spec) ? 'out-in' : (spec.layout ?? 'in-out'));
const sidesOf = (spec: ParameterSpec): readonly [inputs: number, outputs: number] =>
  (layoutOf(spec) === 'out-in' ? spec.shape.toReversed() : spec.shape) as [number, number];
