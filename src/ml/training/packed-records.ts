/**
 * Packs the records of padded batches into sequences without padding, and defines the graph inputs that describe such a
 * sequence. Positions restart with each record, attention stays inside it, and the head reads only rows with a target.
 *
 * The data stay padded, because older islands train such rows correctly, and a fixed number of them makes epochs exact.
 */
import type { Batch } from '../../data/batches.ts';
import type { Graph } from '../engine/graph.ts';
import { TARGET_CHUNK, TOKEN_CHUNK, type Value } from '../engine/ir/ir.ts';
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
  readonly length: number;
}

export type Pack = readonly BatchRecord[];

export const tokensIn = (pack: Pack): number => pack.reduce((sum, { length }) => sum + length, 0);

/** First-fit decreasing. A record above `maxTokens` gets a pack of its own, and rows without targets are dropped. */
export function packRecords(batches: readonly Batch[], maxTokens: number): readonly Pack[] {
  const packs: BatchRecord[][] = [];
  for (const record of batches.flatMap(recordsOf).sort((a, b) => b.length - a.length)) {
    const pack = packs.find((each) => tokensIn(each) + record.length <= maxTokens);
    if (pack === undefined) packs.push([record]);
    else pack.push(record);
  }
  return packs;
}

function recordsOf(batch: Batch): readonly BatchRecord[] {
  const [rows, context] = batch.shape as readonly [number, number];
  return Array.from({ length: rows }, (_, row) => {
    const start = row * context;
    const last = batch.weights.subarray(start, start + context).findLastIndex((weight) => weight !== 0);
    return { batch, start, length: last + 1 };
  }).filter(({ length }) => length > 0);
}

const roundUp = (count: number, multiple: number): number => Math.ceil(count / multiple) * multiple;

/** The graph inputs of a pack. The few tokens that fill its last chunk have no targets, and no record sees them. */
export function packFeeds(pack: Pack, { attentionChunks, headChunks }: PackLayout): Feeds {
  const tokens = roundUp(tokensIn(pack), attentionChunks);
  const maxTargets = roundUp(tokens, headChunks * HEAD_ROW_MULTIPLE);
  const [input, positions, headRows] = [
    new BigInt64Array(tokens),
    new BigInt64Array(tokens),
    new BigInt64Array(tokens),
  ];
  const [targets, targetRows] = [new BigInt64Array(maxTargets), new BigInt64Array(maxTargets)];
  const [starts, weights] = [new Float32Array(tokens), new Float32Array(maxTargets)];
  let [at, count] = [0, 0];
  for (const { batch, start, length } of pack) {
    input.set((batch.input as BigInt64Array).subarray(start, start + length), at);
    starts.fill(at, at, at + length);
    for (let i = 0; i < length; i++, at++) {
      positions[at] = BigInt(i);
      if (batch.weights[start + i] === 0) continue;
      targets[count] = batch.targets[start + i] as bigint;
      weights[count] = batch.weights[start + i]!;
      targetRows[count] = BigInt(at);
      headRows[at] = BigInt(++count);
    }
  }
  const rows = roundUp(count, headChunks * HEAD_ROW_MULTIPLE);
  return {
    input: intTensor(input, [1, tokens]),
    positions: intTensor(positions, [tokens]),
    indices: floatTensor(
      starts.map((_, i) => i),
      [tokens],
    ),
    starts: floatTensor(starts, [tokens]),
    headRows: intTensor(headRows, [tokens]),
    targetRows: intTensor(targetRows.slice(0, rows), [rows]),
    targets: intTensor(targets.slice(0, rows), [rows]),
    weights: floatTensor(weights.slice(0, rows), [rows, 1]),
  };
}

/** Declares the inputs of {@link packFeeds}, except `targets` and `weights`, which belong to the loss. */
export function declarePack(graph: Graph, { attentionChunks, headChunks, keepsScores }: PackLayout) {
  const tokens = attentionChunks * TOKEN_CHUNK;
  const positions = graph.input('positions', 'int64', [tokens]);
  const indices = graph.input('indices', 'float32', [tokens]);
  const masks = recordMasks(graph, indices, graph.input('starts', 'float32', [tokens]), attentionChunks);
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
