import type { Builder, Value } from '../engine/ir/ir.ts';
import { treeMask } from '../engine/prefix-tree.ts';
import type { PassMode } from '../models/forward-pass.ts';

/** Queries per block, so that the attention scores take memory linear in the length. */
const BLOCK_ROWS = 256;

/**
 * Causal attention for inference on one row of `size` tokens. All layers share its masks.
 *
 * @param subtreeEnds float32 [size], if the row is a `prefixTree`
 */
export function blockwiseAttention(graph: Builder, size: number, subtreeEnds?: Value): PassMode['attend'] {
  const indices = graph.constant(
    Float32Array.from({ length: size }, (_, i) => i),
    [size],
  );
  const masks: Value[] = [];
  for (let begin = 0; begin < size; begin += BLOCK_ROWS) {
    const end = Math.min(size, begin + BLOCK_ROWS);
    const readers = graph.one('Reshape', [slice(graph, indices, 0, begin, end)], { shape: [end - begin, 1] });
    // Early blocks skip the later half of the keys. ONNX Runtime keeps a buffer for each shape, so there are only two.
    const keys = end <= size / 2 ? Math.floor(size / 2) : size;
    const ends = subtreeEnds && slice(graph, subtreeEnds, 0, 0, keys);
    masks.push(treeMask(graph, readers, slice(graph, indices, 0, 0, keys), ends));
  }
  return (g, q, k, v) => attend(g, q, k, v, masks);
}

const slice = (g: Builder, x: Value, axis: number, begin: number, end: number): Value =>
  end - begin === x.shape[axis] ? x : g.one('Slice', [x], { axes: [axis], starts: [begin], ends: [end] });

/** q is [1, size, heads, width], k and v [1, size, key heads, width], and each block's additive mask [rows, keys]. */
function attend(g: Builder, q: Value, k: Value, v: Value, masks: readonly Value[]): Value {
  const [, size, heads, width] = q.shape as readonly [number, number, number, number];
  const keyHeads = k.shape[2]!;
  const reshaped = (x: Value, ...shape: readonly number[]): Value => g.one('Reshape', [x], { shape });
  const byHead = (x: Value, ...permutation: readonly number[]): Value =>
    g.one('Transpose', [reshaped(x, ...x.shape.slice(-3))], { permutation });
  const queries = byHead(g.one('Mul', [q, g.scalar(1 / Math.sqrt(width))]), 1, 0, 2);
  const [keys, values] = [byHead(k, 1, 2, 0), byHead(v, 1, 0, 2)];
  const blocks = masks.map((mask, block) => {
    const [rows, end] = mask.shape as readonly [number, number];
    const grouped = reshaped(
      slice(g, queries, 1, block * BLOCK_ROWS, block * BLOCK_ROWS + rows),
      keyHeads,
      (heads / keyHeads) * rows,
      width,
    );
    const scores = g.one('MatMul', [grouped, slice(g, keys, 2, 0, end)]);
    const p = g.one('Softmax', [g.one('Add', [reshaped(scores, heads, rows, end), mask])]);
    return reshaped(g.one('MatMul', [reshaped(p, ...scores.shape), slice(g, values, 1, 0, end)]), heads, rows, width);
  });
  const all = blocks.length === 1 ? blocks[0]! : g.one('Concat', blocks, { axis: 1 });
  return reshaped(byHead(all, 1, 0, 2), size, heads * width);
}
