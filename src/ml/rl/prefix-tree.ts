import { prefixTree, sharedLength } from '../engine/prefix-tree.ts';
import type { Sequence } from './policy-engine.ts';

/**
 * Packs sequences into fixed-size rows without repeating common prefixes. A row is a prefix tree
 * (`engine/prefix-tree.ts`), so a group's prompt is computed once and not once per completion.
 */
export interface TreeRow {
  /** One entry per node, parents before children. A root's parent is −1. */
  readonly nodes: readonly { readonly token: number; readonly parent: number; readonly position: number }[];
  /** The distinct completion tokens, each with the node whose output predicts it. */
  readonly targets: readonly { readonly token: number; readonly node: number }[];
  /** For each sequence in this row: its index in the input, and the target of each of its completion tokens. */
  readonly members: readonly { readonly index: number; readonly targets: readonly number[] }[];
}

/**
 * Fills rows in order, so the completions of a prompt should be adjacent.
 *
 * @param size the maximum number of nodes, and of targets, in a row; at least the length of every sequence
 * @param variant tokens share a target only if this is also equal
 */
export function packTrees<S extends Sequence>(
  sequences: readonly S[],
  size: number,
  variant: (sequence: S, token: number) => number = () => 0,
): readonly TreeRow[] {
  // The last token predicts nothing, so it needs no node.
  const inputs = sequences.map(({ prompt, tokens }) => [...prompt, ...tokens.slice(0, -1)]);
  const rows: TreeRow[] = [];
  for (let [first, end] = [0, 0]; first < sequences.length; first = end) {
    for (let nodes = 0; end < sequences.length; end++) {
      const own = inputs[end]!;
      nodes += own.length - inputs.slice(first, end).reduce((max, other) => Math.max(max, sharedLength(other, own)), 0);
      if (nodes > size) break;
    }
    if (end === first) throw new RangeError(`${inputs[first]!.length} tokens do not fit a row of ${size}`);
    const rowUpTo = (to: number): TreeRow => rowOf(sequences.slice(first, to), inputs.slice(first, to), first, variant);
    let row = rowUpTo(end);
    while (row.targets.length > size && end > first + 1) row = rowUpTo(--end);
    rows.push(row);
  }
  return rows;
}

/** @param first the index of the first of these sequences */
function rowOf<S extends Sequence>(
  sequences: readonly S[],
  inputs: readonly (readonly number[])[],
  first: number,
  variant: (sequence: S, token: number) => number,
): TreeRow {
  const { paths, positions } = prefixTree(inputs);
  const nodes = Array<TreeRow['nodes'][number]>(positions.length);
  const targets: TreeRow['targets'][number][] = [];
  const targetIndices = new Map<string, number>();
  const members = sequences.map((sequence, i) => {
    const path = paths[i]!;
    for (const [position, node] of path.entries())
      nodes[node] ??= { token: inputs[i]![position]!, parent: path[position - 1] ?? -1, position };
    const own = sequence.tokens.map((token, at) => {
      const node = path[sequence.prompt.length - 1 + at]!;
      const key = `${node} ${token} ${variant(sequence, at)}`;
      if (!targetIndices.has(key)) targetIndices.set(key, targets.push({ token, node }) - 1);
      return targetIndices.get(key)!;
    });
    return { index: first + i, targets: own };
  });
  return { nodes, targets, members };
}

/** The additive attention mask [size, size] of a row. Padding attends to itself. */
export function ancestorMask({ nodes }: TreeRow, size: number): Float32Array {
  const mask = new Float32Array(size * size).fill(-1e9);
  for (let node = 0; node < size; node++) {
    const parent = nodes[node]?.parent ?? -1;
    if (parent >= 0) mask.copyWithin(node * size, parent * size, (parent + 1) * size);
    mask[node * size + node] = 0;
  }
  return mask;
}
