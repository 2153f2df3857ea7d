/**
 * Packs sequences into forward passes as prefix trees. Each token attends to its ancestors only, so sequences stay
 * isolated, a prompt is computed once for all its choices, and short sequences fill the space beside long ones.
 */

import { idOf, isMasked } from '../../data/token-stream.ts';
import { type PrefixTree, prefixTree, sharedLength } from '../engine/prefix-tree.ts';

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
export interface Tree extends Omit<PrefixTree, 'paths'> {
  readonly tokens: BigInt64Array;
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

const inputsOf = (sequence: Uint32Array): Uint32Array =>
  sequence.subarray(0, Math.max(0, inputLength(sequence))).map(idOf);

/** Opens each pass with the longest remaining sequences, and fills it with the shortest. */
export function passesOf(sequences: readonly Uint32Array[]): readonly Pass[] {
  const inputs = sequences.map(inputsOf);
  const order = longestFirst(sequences, inputs);
  const passes: Pass[] = [];
  for (let [first, last] = [0, order.length - 1]; first <= last;) {
    const capacity = sizeFor(Math.max(MIN_PASS_TOKENS, inputLength(sequences[order[first]!]!) + SPARE_TOKENS));
    const members: number[] = [];
    let used = 0;
    const tryAdd = (index: number): boolean => {
      const shared = Math.max(0, ...members.map((other) => sharedLength(inputs[other]!, inputs[index]!)));
      const added = inputs[index]!.length - shared;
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
function longestFirst(sequences: readonly Uint32Array[], inputs: readonly Uint32Array[]): readonly number[] {
  const groups: { length: number; readonly members: number[] }[] = [];
  for (const [index, sequence] of sequences.entries()) {
    const prompt = sequence.findIndex((token) => !isMasked(token));
    const isSamePrompt = index > 0 && prompt > 1 && sharedLength(inputs[index - 1]!, inputs[index]!) >= prompt;
    if (!isSamePrompt) groups.push({ length: 0, members: [] });
    const group = groups.at(-1)!;
    group.length = Math.max(group.length, inputLength(sequence));
    group.members.push(index);
  }
  return groups.sort((a, b) => b.length - a.length).flatMap(({ members }) => members);
}

export function treeOf(sequences: readonly Uint32Array[], { size, members }: Pass): Tree {
  const inputs = members.map((sequence) => inputsOf(sequences[sequence]!));
  const { paths, ...tree } = prefixTree(inputs, () => size);
  const tokens = new BigInt64Array(size);
  const targets: Target[] = [];
  for (const [i, sequence] of members.entries()) {
    for (const [position, row] of paths[i]!.entries()) {
      tokens[row] = BigInt(inputs[i]![position]!);
      const id = sequences[sequence]![position + 1]!;
      if (!isMasked(id)) targets.push({ row, id, sequence });
    }
  }
  return { ...tree, tokens, targets };
}
