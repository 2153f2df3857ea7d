/**
 * Causal attention over one prefix tree of packed records, whose length is known only at run time.
 *
 * The queries are split into a fixed number of equal chunks, and each skips the chunks of keys that follow it. The
 * layouts and the backward pass are those of `attention` in `ir/functions.ts`.
 */
import { after } from './ir/functions.ts';
import type { Builder, Value } from './ir/ir.ts';
import { treeMask } from './prefix-tree.ts';

/**
 * The chunks of queries are a multiple of this. More chunks of keys would skip little more, and ONNX Runtime keeps
 * buffers for each size of scores throughout a run.
 */
export const KEY_CHUNKS = 4;

/**
 * The additive mask [queries, 1, keys] of each chunk.
 *
 * @param indices float32 [tokens]: 0, 1, 2 …
 * @param subtreeEnds float32 [tokens], from `prefixTree`
 */
export function recordMasks(g: Builder, indices: Value, subtreeEnds: Value, chunks: number): readonly Value[] {
  const [keys, ends] = [visibleKeys(g, indices, 0, chunks), visibleKeys(g, subtreeEnds, 0, chunks)];
  return split(g, indices, 0, chunks).map((queries, i) =>
    treeMask(g, g.one('Reshape', [queries], { shape: [queries.shape[0]!, 1, 1] }), keys[i]!, ends[i]!),
  );
}

/**
 * @param q scaled, [1, key heads, tokens · group, head width]
 * @param k, v [1, key heads, head width, tokens]
 * @param masks from {@link recordMasks}
 * @param keepsScores false recomputes the scores in the backward pass, so that only one chunk's are in memory
 * @returns the same shape as q
 */
export function recordAttention(
  g: Builder,
  [q, k, v]: readonly [Value, Value, Value],
  masks: readonly Value[],
  keepsScores: boolean,
): Value {
  const chunks = masks.length;
  const seen = (x: Value): readonly Value[] => visibleKeys(g, x, 3, chunks);
  const queries = split(g, q, 2, chunks);
  const kept = [seen(k), seen(v)] as const;
  const weights = queries.map((query, i) => attentionWeights(g, query, kept[0][i]!, masks[i]!));
  const outputs = weights.map((p, i) => g.one('MatMul', [p, kept[1][i]!], { transB: 1 }));
  const output = g.one('Concat', outputs, { axis: 2 });
  return g.withGradient(output, [q, k, v], (dOutput) => {
    // Depending on dOutput keeps the graph optimizer from merging the recomputation with the original.
    const [keys, values] = keepsScores ? kept : [seen(after(g, k, [dOutput])), seen(after(g, v, [dOutput]))];
    const rowSum = g.one('ReduceSum', [g.one('Mul', [dOutput, output])], { axes: [3], keepDims: 1 });
    const rowSums = split(g, rowSum, 2, chunks);
    const zeros = g.one('Mul', [keys[0]!, g.scalar(0)]);
    const added = (sum: Value | undefined, term: Value): Value => {
      if (sum === undefined) return term;
      return g.one('Add', [sum.shape[3] === term.shape[3] ? sum : g.one('Concat', [sum, zeros], { axis: 3 }), term]);
    };
    const dQueries: Value[] = [];
    let dk: Value | undefined;
    let dv: Value | undefined;
    for (const [i, dChunk] of split(g, dOutput, 2, chunks).entries()) {
      // Finish the previous chunk first, so that its scores are freed.
      const previous = i === 0 || keepsScores ? [] : [dQueries[i - 1]!, dk!, dv!];
      const dy = after(g, dChunk, previous);
      const p = keepsScores ? weights[i]! : attentionWeights(g, after(g, queries[i]!, [dy]), keys[i]!, masks[i]!);
      const dScores = g.one('Mul', [p, g.one('Sub', [g.one('MatMul', [dy, values[i]!]), rowSums[i]!])]);
      dQueries.push(g.one('MatMul', [dScores, keys[i]!], { transB: 1 }));
      dk = added(dk, g.one('MatMul', [queries[i]!, dScores], { transA: 1 }));
      dv = added(dv, g.one('MatMul', [dy, p], { transA: 1 }));
    }
    return [g.one('Concat', dQueries, { axis: 2 }), dk, dv];
  });
}

function attentionWeights(g: Builder, queries: Value, keys: Value, mask: Value): Value {
  const scores = g.one('MatMul', [queries, keys]);
  const [, heads, rows, columns] = scores.shape as readonly [number, number, number, number];
  const byToken = g.one('Reshape', [scores], { shape: [heads, mask.shape[0]!, rows / mask.shape[0]!, columns] });
  return g.one('Softmax', [g.one('Reshape', [g.one('Add', [byToken, mask])], { shape: scores.shape })]);
}

const split = (g: Builder, x: Value, axis: number, parts: number): readonly Value[] =>
  g.many('Split', [x], { axis, sizes: Array<number>(parts).fill(x.shape[axis]! / parts) });

/** For each chunk of queries, the beginning of x that it reads. */
function visibleKeys(g: Builder, x: Value, axis: number, chunks: number): readonly Value[] {
  const parts = split(g, x, axis, KEY_CHUNKS);
  const joined = parts.slice(0, 1);
  for (const part of parts.slice(1)) joined.push(g.one('Concat', [joined.at(-1)!, part], { axis }));
  return joined.flatMap((prefix) => Array<Value>(chunks / KEY_CHUNKS).fill(prefix));
}
