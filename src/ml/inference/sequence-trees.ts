/**
 * Packs sequences into forward passes as prefix trees. Each token attends to its ancestors only, so sequences stay
 * isolated, a prompt is computed once for all its choices, and short sequences fill the space beside long ones.
 */

import { idOf, isMasked } from '../../data/token-stream.ts';

export interface Pass {
  /** Tokens in the pass, with padding. */
  readonly size: number;
  /** Indices of its sequences. */
  readonly members: readonly number[];
}

export interface Target {
  /** The row whose output predicts the token `id`. */
  readonly row: number;
  readonly id: number;
  readonly sequence: number;
}

/** A tree in depth-first order, one token per row. */
export interface Tree {
  readonly tokens: BigInt64Array;
  readonly positions: BigInt64Array;
  /** The row of each token's last descendant. */
  readonly lastReaders: Float32Array;
  readonly targets: readonly Target[];
}

const MIN_PASS_TOKENS = 256;
/** Space for a prompt's other choices. */
const SPARE_TOKENS = 32;

/** Graphs have fixed shapes. Eight sizes per doubling keep both their number and the padding small. */
function sizeFor(tokens: number): number {
  const step = Math.max(32, 2 ** (Math.floor(Math.log2(tokens)) - 3));
  return step * Math.ceil(tokens / step);
}

/** The last target is only predicted, and tokens after it affect nothing. */
export const inputLength = (sequence: Uint32Array): number => sequence.findLastIndex((token) => !isMasked(token));

function sharedInputs(a: Uint32Array, b: Uint32Array): number {
  const limit = Math.min(inputLength(a), inputLength(b));
  let shared = 0;
  while (shared < limit && idOf(a[shared]!) === idOf(b[shared]!)) shared++;
  return shared;
}

/** Opens each pass with the longest remaining sequences, and fills it with the shortest. */
export function passesOf(sequences: readonly Uint32Array[]): readonly Pass[] {
  const order = longestFirst(sequences);
  const passes: Pass[] = [];
  for (let [first, last] = [0, order.length - 1]; first <= last; ) {
    const capacity = sizeFor(Math.max(MIN_PASS_TOKENS, inputLength(sequences[order[first]!]!) + SPARE_TOKENS));
    const members: number[] = [];
    let used = 0;
    const tryAdd = (index: number): boolean => {
      const sequence = sequences[index]!;
      const shared = Math.max(0, ...members.map((other) => sharedInputs(sequences[other]!, sequence)));
      const added = inputLength(sequence) - shared;
      if (used + added > capacity || members.length === MIN_PASS_TOKENS) return false;
      used += added;
      members.push(index);
      return true;
    };
    while (first <= last && tryAdd(order[first]!)) first++;
    while (first <= last && tryAdd(order[last]!)) last--;
    passes.push({ size: sizeFor(used), members });
  }
  return passes;
}

/** Consecutive sequences with the same prompt stay together. */
function longestFirst(sequences: readonly Uint32Array[]): readonly number[] {
  const groups: { length: number; readonly members: number[] }[] = [];
  for (const [index, sequence] of sequences.entries()) {
    const prompt = sequence.findIndex((token) => !isMasked(token));
    const isSamePrompt = index > 0 && prompt > 1 && sharedInputs(sequences[index - 1]!, sequence) >= prompt;
    if (!isSamePrompt) groups.push({ length: 0, members: [] });
    const group = groups.at(-1)!;
    group.length = Math.max(group.length, inputLength(sequence));
    group.members.push(index);
  }
  return groups.sort((a, b) => b.length - a.length).flatMap(({ members }) => members);
}

export function treeOf(sequences: readonly Uint32Array[], { size, members }: Pass): Tree {
  const [tokens, positions] = [new BigInt64Array(size), new BigInt64Array(size)];
  const lastReaders = Float32Array.from({ length: size }, (_, row) => row);
  const targets: Target[] = [];
  // In lexicographic order, a sequence shares its longest prefix with the one before it.
  const sorted = members.toSorted((a, b) => compareInputs(sequences[a]!, sequences[b]!));
  const path: number[] = [];
  let rows = 0;
  for (const [i, sequence] of sorted.entries()) {
    const ids = sequences[sequence]!;
    path.length = i === 0 ? 0 : sharedInputs(sequences[sorted[i - 1]!]!, ids);
    for (const length = inputLength(ids); path.length < length; path.push(rows++)) {
      tokens[rows] = BigInt(idOf(ids[path.length]!));
      positions[rows] = BigInt(path.length);
    }
    for (const [position, row] of path.entries()) {
      lastReaders[row] = rows - 1;
      if (!isMasked(ids[position + 1]!)) targets.push({ row, id: ids[position + 1]!, sequence });
    }
  }
  return { tokens, positions, lastReaders, targets };
}

function compareInputs(a: Uint32Array, b: Uint32Array): number {
  const shared = sharedInputs(a, b);
  const next = (ids: Uint32Array): number => (shared < inputLength(ids) ? idOf(ids[shared]!) : -1);
  return next(a) - next(b);
}
