/**
 * Loop tiling on the CPU. ONNX Runtime runs one operator at a time over whole tensors, so a chain of cheap operators
 * is limited by memory bandwidth. As the body of a `Scan`, the chain runs on a few rows at a time, and its
 * intermediates stay in the L2 cache. `Scan` reads and writes the tiles in place, and the results have the same bits.
 */
import type { Node, Region, Shape, Value } from './ir/ir.ts';
import { graphError, isDynamic, sameShape, show, sizeOf } from './ir/shape.ts';
import { operatorOf } from './operators/index.ts';

/** The nodes of a {@link Region}, as a loop over `count` tiles. */
export interface Loop {
  readonly count: number;
  /** The nodes of one iteration. They read values without tiles from the enclosing graph. */
  readonly body: readonly Node[];
  readonly inputs: readonly Tiled[];
  readonly outputs: readonly Tiled[];
}

export interface Tiled {
  readonly whole: Value;
  readonly tile: Value;
}

/** The largest tensor of a tile has about 128 KiB, so that several fit in a cache of 512 KiB. */
const TILE_ELEMENTS = 2 ** 15;
/** Fewer tiles save less than the loop costs. */
const MIN_TILES = 4;
/** A vectorized sum depends on the alignment of its first element, which each tile must therefore keep. */
const ALIGNMENT_ELEMENTS = 4;

/**
 * Replaces the nodes of each region by a loop, unless its tensors are small or cannot be divided evenly.
 *
 * @param nodes in topological order
 * @param results the values that must exist afterwards
 */
export function withLoops(nodes: readonly Node[], results: readonly Value[]): readonly (Node | Loop)[] {
  const regions = Map.groupBy(nodes, (node) => node.region);
  const regionOf = new Map(nodes.flatMap(({ outputs, region }) => outputs.map((y) => [y, region] as const)));
  const escaping = new Set(results);
  for (const node of nodes) for (const x of inputsOf(node)) if (regionOf.get(x) !== node.region) escaping.add(x);
  const loops = new Map<Region | undefined, Loop | undefined>();
  for (const [region, members] of regions)
    if (region !== undefined) loops.set(region, loopOf(region, members, escaping));
  return nodes.flatMap((node): readonly (Node | Loop)[] => {
    const loop = loops.get(node.region);
    if (loop === undefined) return [node];
    return node === regions.get(node.region)!.at(-1) ? [loop] : [];
  });
}

/** `Identity` forwards only its last input. Its other inputs exist only for its custom gradient. */
export const inputsOf = (node: Node): readonly Value[] =>
  node.op === 'Identity' ? node.inputs.slice(-1) : node.inputs;

function loopOf(region: Region, nodes: readonly Node[], escaping: ReadonlySet<Value>): Loop | undefined {
  const made = new Set(nodes.flatMap((node) => node.outputs));
  const read = [...new Set(nodes.flatMap(inputsOf))].filter((x) => region.has(x) && !made.has(x));
  const summed = nodes.flatMap(({ op, inputs }) => (op === 'ReduceSum' ? inputs : []));
  const count = tileCount([...read, ...made], summed);
  if (count === undefined) return undefined;
  const divided = (shape: Shape): Shape => shape.with(0, shape[0]! / count);
  const prefix = nodes[0]!.outputs[0]!.name;
  const tiles = new Map(
    [...read, ...made].map((x) => [x, { ...x, name: `${prefix}.tile.${x.name}`, shape: divided(x.shape) }]),
  );
  const tileOf = (x: Value): Value => tiles.get(x) ?? x;
  const body = nodes.map((node): Node => {
    const [inputs, outputs] = [inputsOf(node).map(tileOf), node.outputs.map(tileOf)];
    const attributes = node.op === 'Reshape' ? { shape: outputs[0]!.shape } : node.attributes;
    const [inferred] = operatorOf(node.op).infer(inputs, attributes);
    if (!sameShape(inferred!.shape, outputs[0]!.shape))
      throw graphError(node.op, `the rows of ${show(node.outputs[0]!.shape)} are not independent`);
    return { op: node.op, inputs, attributes, outputs };
  });
  const pair = (whole: Value): Tiled => ({ whole, tile: tileOf(whole) });
  return { count, body, inputs: read.map(pair), outputs: [...made].filter((y) => escaping.has(y)).map(pair) };
}

/** The number of equal tiles whose size is nearest to the ideal, by ratio. */
function tileCount(values: readonly Value[], summed: readonly Value[]): number | undefined {
  const shapes = values.map(({ shape }) => shape);
  if (shapes.some((shape) => shape.length === 0 || isDynamic(shape))) return undefined;
  const ideal = Math.max(...shapes.map(sizeOf)) / TILE_ELEMENTS;
  if (ideal < MIN_TILES) return undefined;
  const divides = (count: number): boolean =>
    shapes.every((shape) => shape[0]! % count === 0) &&
    summed.every(({ shape }) => (sizeOf(shape) / count) % ALIGNMENT_ELEMENTS === 0);
  const distance = (count: number): number => Math.abs(Math.log(count / ideal));
  let best: number | undefined;
  for (let count = MIN_TILES; count <= Math.min(4 * ideal, shapes[0]![0]!); count++)
    if (divides(count) && (best === undefined || distance(count) < distance(best))) best = count;
  return best;
}
