import type { Fragment } from '../fragments.ts';
import { unpack } from '../fragments.ts';

/** What a merge has of its islands: one fragment, all its numbers in one array each. */
export interface HandedIn {
  readonly fragment: Fragment;
  /** Δₘ of each island: what it moved by, and in which direction to step back. */
  readonly deltas: readonly Float32Array[];
  /** Each one's share of the weight, together 1. */
  readonly shares: readonly number[];
  /** How many of them are to be survived if they lie. */
  readonly faulty: number;
  /** v of the outer optimizer: which way the merges before went. */
  readonly momentum: Float32Array;
  /** μ: how much of it stays from one merge to the next. */
  readonly momentumDecay: number;
}

/** Writes an average of Δₘ into `into`, which is zero. */
export type Rule = (into: Float32Array, handedIn: HandedIn) => void;

/** The same tensor by tensor, for rules that look at lengths and directions where the paper does. */
export const eachTensor =
  (rule: (into: Float32Array, part: HandedIn, role: Fragment['tensors'][number]['role']) => void): Rule =>
  (into, handedIn) => {
    const { fragment, deltas, momentum } = handedIn;
    const roles = new Map(fragment.tensors.map(({ name, role }) => [name, role]));
    const parts = deltas.map((delta) => unpack(fragment, delta));
    const momenta = unpack(fragment, momentum);
    for (const [name, place] of unpack(fragment, into))
      rule(
        place,
        { ...handedIn, deltas: parts.map((part) => part.get(name)!), momentum: momenta.get(name)! },
        roles.get(name)!,
      );
  };
