/**
 * Packs the records of padded batches into prefix trees without padding (`engine/prefix-tree.ts`), and defines the
 * graph inputs that describe such a pack. A common prefix is computed once, and the head reads only rows with a target.
 *
 * The data stay padded, because older islands train such rows correctly, and a fixed number of them makes epochs exact.
 */
import type { Batch } from '../../data/batches.ts';
import type { Graph } from '../engine/graph.ts';
import { TARGET_CHUNK, TOKEN_CHUNK, type Value } from '../engine/ir/ir.ts';
import { compareTokens, type PrefixTree, prefixTree, sharedLength } from '../engine/prefix-tree.ts';
import { recordAttention, recordMasks } from '../engine/record-attention.ts';
import { type Feeds, floatTensor, intTensor } from '../engine/session.ts';
import { groupedAttention, type PassMode } from '../models/forward-pass.ts';

/** How a graph divides a packed sequence of any length. */
export interface PackLayout {
  readonly attentionChunks: number;
  readonly headChunks: number;
  /** Whether attention scores are stored for the backward pass. */
  readonly keepsScores: boolean;
}

/** The rows of a chunk of the head are a multiple of this, which is the period of an int8 head's dither. */
export const HEAD_ROW_MULTIPLE = 8;

/** A row of a batch, up to its last target. */
export interface BatchRecord {
  readonly batch: Batch;
  /** The index of its first token in the batch's arrays. */
  readonly start: number;
  /** A number for each token. Records share the tokens at which they begin with the same numbers. */
  readonly keys: Float64Array;
}

export interface Pack {
  readonly records: readonly BatchRecord[];
  /** The nodes of the records' tree: a shared token counts once. */
  readonly tokens: number;
}

export interface PackingRules {
  /** Packs are filled up to this size. Only a long record, or records with a long common prefix, exceed it. */
  readonly maxTokens: number;
  /** The relative time of a pack, or infinity if it does not fit. Without this function, records share nothing. */
  readonly cost?: ((tokens: number) => number) | undefined;
}

/** Groups the records that gain from sharing, and packs the groups first-fit decreasing. Drops rows without targets. */
export function packRecords(batches: readonly Batch[], { maxTokens, cost }: PackingRules): readonly Pack[] {
  const records = recordsOf(batches, cost !== undefined);
  const groups = cost === undefined ? records.map(packOfOne) : sharingGroups(records, cost);
  const bins: { readonly records: BatchRecord[]; tokens: number }[] = [];
  for (const group of groups.toSorted((a, b) => b.tokens - a.tokens)) {
    const bin = bins.find(({ tokens }) => tokens + group.tokens <= maxTokens);
    if (bin === undefined) bins.push({ ...group, records: [...group.records] });
    else {
      bin.records.push(...group.records);
      bin.tokens += group.tokens;
    }
  }
  // The groups of a bin may have a short prefix in common too.
  return bins.map(({ records: own }) => ({ records: own, tokens: treeOf(own).positions.length }));
}

const packOfOne = (record: BatchRecord): Pack => ({ records: [record], tokens: record.keys.length });

const treeOf = (records: readonly BatchRecord[], sizeFor?: (nodes: number) => number): PrefixTree =>
  prefixTree(
    records.map(({ keys }) => keys),
    sizeFor,
  );

/** Joins neighbors in the tree, from the longest common prefix to the shortest, wherever that lowers the cost. */
function sharingGroups(records: readonly BatchRecord[], cost: (tokens: number) => number): readonly Pack[] {
  const sorted = records.toSorted((a, b) => compareTokens(a.keys, b.keys));
  const joints = sorted.slice(1).map(({ keys }, left) => ({ left, shared: sharedLength(sorted[left]!.keys, keys) }));
  const groupOf = sorted.map(packOfOne);
  for (const { left, shared } of joints.sort((a, b) => b.shared - a.shared)) {
    const [a, b] = [groupOf[left]!, groupOf[left + 1]!];
    const tokens = a.tokens + b.tokens - shared;
    if (cost(tokens) >= cost(a.tokens) + cost(b.tokens)) continue;
    const joined = { records: [...a.records, ...b.records], tokens };
    groupOf.fill(joined, left + 1 - a.records.length, left + 1 + b.records.length);
  }
  return [...new Set(groupOf)];
}

/** Above every token id, and small enough that a double holds two ids exactly. */
const ID_RANGE = 2 ** 26;

function recordsOf(batches: readonly Batch[], mayShare: boolean): readonly BatchRecord[] {
  const rows = batches.flatMap((batch) => {
    const [count, context] = batch.shape as readonly [number, number];
    return Array.from({ length: count }, (_, row) => {
      const weights = batch.weights.subarray(row * context, (row + 1) * context);
      return { batch, start: row * context, weights: weights.subarray(0, weights.findLastIndex(isCounted) + 1) };
    }).filter(({ weights }) => weights.length > 0);
  });
  // At a position where any record has a target, a node also needs equal targets. Each node then has one row of the
  // head, so its gradient needs no scatter-add, whose order of summation varies on a GPU.
  const hasTarget = new Uint8Array(rows.reduce((max, { weights }) => Math.max(max, weights.length), 0));
  for (const { weights } of rows) for (let i = 0; i < weights.length; i++) if (isCounted(weights[i]!)) hasTarget[i] = 1;
  return rows.map(({ batch, start, weights }, row) => {
    const keys = new Float64Array(weights.length).fill(row);
    for (let i = 0; mayShare && i < keys.length; i++)
      keys[i] = Number(batch.input[start + i]) * ID_RANGE + hasTarget[i]! * Number(batch.targets[start + i]);
    return { batch, start, keys };
  });
}

const isCounted = (weight: number): boolean => weight !== 0;

const roundUp = (count: number, multiple: number): number => Math.ceil(count / multiple) * multiple;

/**
 * The graph inputs of a pack. The few tokens that fill its last chunk have no targets, and no record sees them. A
 * target that several records share has the sum of their weights.
 *
 * @returns also the place of each record's tokens in the pack
 */
export function packFeeds(
  { records }: Pack,
  { attentionChunks, headChunks }: PackLayout,
): { readonly feeds: Feeds; readonly paths: PrefixTree['paths'] } {
  const { paths, positions, subtreeEnds } = treeOf(records, (nodes) => roundUp(nodes, attentionChunks));
  const tokens = positions.length;
  const maxTargets = roundUp(tokens, headChunks * HEAD_ROW_MULTIPLE);
  const [input, headRows] = [new BigInt64Array(tokens), new BigInt64Array(tokens)];
  const [targets, targetRows] = [new BigInt64Array(maxTargets), new BigInt64Array(maxTargets)];
  const weights = new Float32Array(maxTargets);
  let count = 0;
  for (const [record, { batch, start }] of records.entries()) {
    for (const [i, node] of paths[record]!.entries()) {
      input[node] = batch.input[start + i] as bigint;
      if (!isCounted(batch.weights[start + i]!)) continue;
      headRows[node] ||= BigInt(++count);
      const row = Number(headRows[node]) - 1;
      targets[row] = batch.targets[start + i] as bigint;
      targetRows[row] = BigInt(node);
      weights[row]! += batch.weights[start + i]!;
    }
  }
  const rows = roundUp(count, headChunks * HEAD_ROW_MULTIPLE);
  const feeds = {
    input: intTensor(input, [1, tokens]),
    positions: intTensor(positions, [tokens]),
    indices: floatTensor(
      subtreeEnds.map((_, i) => i),
      [tokens],
    ),
    subtreeEnds: floatTensor(subtreeEnds, [tokens]),
    headRows: intTensor(headRows, [tokens]),
    targetRows: intTensor(targetRows.slice(0, rows), [rows]),
    targets: intTensor(targets.slice(0, rows), [rows]),
    weights: floatTensor(weights.slice(0, rows), [rows, 1]),
  };
  return { feeds, paths };
}

/** Declares the inputs of {@link packFeeds}, except `targets` and `weights`, which belong to the loss. */
export function declarePack(graph: Graph, { attentionChunks, headChunks, keepsScores }: PackLayout) {
  const tokens = attentionChunks * TOKEN_CHUNK;
  const positions = graph.input('positions', 'int64', [tokens]);
  const indices = graph.input('indices', 'float32', [tokens]);
  const masks = recordMasks(graph, indices, graph.input('subtreeEnds', 'float32', [tokens]), attentionChunks);
  const targetRows = graph.input('targetRows', 'int64', [headChunks * TARGET_CHUNK]);
  // The inverse of `targetRows`, counted from 1. A token without a target has 0.
  const headRows = graph.input('headRows', 'int64', [tokens]);
  const mode: Pick<PassMode, 'attend' | 'atPositions'> = {
    attend: (g, q, k, v) => groupedAttention(g, q, k, v, (parts) => recordAttention(g, parts, masks, keepsScores)),
    atPositions: (g, table) => g.one('Gather', [table, positions]),
  };
  return {
    input: graph.input('input', 'int64', [1, tokens]),
    mode,
    /** The rows of x [tokens, width] that have a target. */
    atTargets: (x: Value): Value =>
      graph.withGradient(graph.one('Gather', [x, targetRows]), [x], (dy) => [
        graph.one('Gather', [graph.one('Pad', [dy], { begin: [1, 0], end: [0, 0] }), headRows]),
      ]),
  };
}
