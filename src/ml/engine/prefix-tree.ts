/**
 * Lays out token sequences as one prefix tree (trie), so that a forward pass computes a common prefix once. The nodes
 * are in depth-first order, and each attends to its ancestors and itself: `key <= query < subtreeEnds[key]`. Sequences
 * without a common prefix simply follow each other.
 *
 * This holds for models in which tokens interact only through attention, which are all that this engine builds.
 */
import type { Builder, Value } from './ir/ir.ts';

/** Token ids, or any numbers that are equal where tokens may share a node. */
export type Tokens = ArrayLike<number>;

export interface PrefixTree {
  /** For each sequence, the node of each of its tokens. */
  readonly paths: readonly Int32Array[];
  /** The depth of each node, which is its token's position. */
  readonly positions: BigInt64Array;
  /** For each node, the index after its last descendant. */
  readonly subtreeEnds: Float32Array;
}

/** The length of the common prefix. */
export function sharedLength(a: Tokens, b: Tokens): number {
  const limit = Math.min(a.length, b.length);
  let shared = 0;
  while (shared < limit && a[shared] === b[shared]) shared++;
  return shared;
}

/** Lexicographic order, in which a sequence shares its longest prefix with a neighbor. */
export function compareTokens(a: Tokens, b: Tokens): number {
  const shared = sharedLength(a, b);
  return shared < a.length && shared < b.length ? a[shared]! - b[shared]! : a.length - b.length;
}

/** @param sizeFor the number of nodes with padding. A padding node is a root without children. */
export function prefixTree(sequences: readonly Tokens[], sizeFor = (nodes: number): number => nodes): PrefixTree {
  const paths = sequences.map(({ length }) => new Int32Array(length));
  const order = [...sequences.keys()].sort((a, b) => compareTokens(sequences[a]!, sequences[b]!));
  const [depths, ends]: [number[], number[]] = [[], []];
  for (const [i, index] of order.entries()) {
    const [path, previous] = [paths[index]!, order[i - 1]];
    const shared = previous === undefined ? 0 : sharedLength(sequences[previous]!, sequences[index]!);
    for (let depth = 0; depth < path.length; depth++)
      path[depth] = depth < shared ? paths[previous!]![depth]! : depths.push(depth) - 1;
    for (const node of path) ends[node] = depths.length;
  }
  const length = sizeFor(depths.length);
  return {
    paths,
    positions: BigInt64Array.from({ length }, (_, node) => BigInt(depths[node] ?? 0)),
    subtreeEnds: Float32Array.from({ length }, (_, node) => ends[node] ?? node + 1),
  };
}

const HIDDEN = -1e9;

/**
 * The additive attention mask […, keys] of a tree. All values are float32.
 *
 * @param queries node indices […, 1]
 * @param keys node indices [keys]
 * @param subtreeEnds [keys]; omitted for a single sequence
 */
export function treeMask(g: Builder, queries: Value, keys: Value, subtreeEnds?: Value): Value {
  const excess = (a: Value, b: Value): Value => g.one('Relu', [g.one('Sub', [a, b])]);
  // Zero where a query may attend to a key, and at least 1 elsewhere.
  let distance = excess(keys, queries);
  if (subtreeEnds !== undefined)
    distance = g.one('Add', [distance, excess(g.one('Add', [queries, g.scalar(1)]), subtreeEnds)]);
  return g.one('Mul', [distance, g.scalar(HIDDEN)]);
}
